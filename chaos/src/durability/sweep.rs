use super::{
    child::{ChildError, Writer, find},
    report::Report,
    rounds::draw_loss,
    subject::Subject,
    verdict::{Acknowledged, judge},
};
use rand::{SeedableRng, rngs::StdRng};
use std::{
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

/// Options for power losses at every storage operation of a script.
#[derive(Clone, Debug)]
pub struct SweepOptions {
    /// The `apolo-chaos` binary, which also runs as the child processes.
    pub program: PathBuf,
    /// The subject of the test.
    pub subject: Subject,
    /// The number of entries in the script. Each entry needs two to four storage operations.
    pub entries: u64,
    /// The maximum number of power losses. If there are more operations, only every n-th one is tested.
    pub points_max: u64,
    /// The seed for the losses.
    pub seed: u64,
}

/// The number of tests that run at the same time. Half of the time, each waits for a child to start.
const THREADS: u64 = 3;

/// Runs the sweep. Calls `progress` with the number of completed tests and the total.
///
/// The script is the same in every run. It begins with an empty directory, and includes a clean restart, so opening an
/// existing directory is tested too.
///
/// # Errors
///
/// An error of a child process.
pub fn sweep(
    options: &SweepOptions,
    progress: impl Fn(u64, u64) + Sync,
) -> Result<Report, ChildError> {
    let operations = Point::run(options, None)?.1;
    let step = operations.div_ceil(options.points_max.max(1)).max(1);
    let points: Vec<u64> = (1..=operations).step_by(usize::try_from(step).unwrap_or(1)).collect();
    let next = AtomicU64::new(0);
    let done = AtomicU64::new(0);
    let worker = || -> Result<Report, ChildError> {
        let mut report = Report::default();
        while let Some(&operation) =
            points.get(usize::try_from(next.fetch_add(1, Ordering::Relaxed)).unwrap_or(usize::MAX))
        {
            report.merge(Point::run(options, Some(operation))?.0);
            progress(done.fetch_add(1, Ordering::Relaxed) + 1, points.len() as u64);
        }
        Ok(report)
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..THREADS).map(|_| scope.spawn(worker)).collect();
        let mut report = Report::default();
        for worker in workers {
            report.merge(worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(report)
    })
}

/// One run of the script on a new volume.
struct Point;

impl Point {
    /// Runs the script, with a power loss after `operation` if it is set. Returns the report and the number of
    /// operations.
    fn run(options: &SweepOptions, operation: Option<u64>) -> Result<(Report, u64), ChildError> {
        let volume = options.subject.volume()?;
        let directory = volume.path().join("data");
        let mut random = StdRng::seed_from_u64(options.seed ^ operation.unwrap_or(0));
        let loss = draw_loss(&mut random);
        if let Some(operation) = operation {
            volume.cut_after(operation, loss);
        }
        let mut acknowledged = Acknowledged::default();
        let mut report = Report::default();
        for entries in [options.entries / 2, options.entries.div_ceil(2)] {
            let mut writer = Writer::spawn(
                &options.program,
                options.subject,
                &directory,
                Some(entries),
                acknowledged,
            )?;
            while writer.listen(|| !volume.is_powered())? {}
            if operation.is_none() && writer.acknowledgements == 0 {
                return Err(writer.ended());
            }
            let (now_acknowledged, added) = writer.finish()?;
            acknowledged = now_acknowledged;
            report.acknowledged += added;
            if !volume.is_powered() {
                break;
            }
        }
        let operations = volume.stats().operations;
        if let Some(operation) = operation {
            volume.power_cut(loss);
            volume.restore();
            let found = find(&options.program, options.subject, &directory)?;
            let moment = format!("operation {operation}, {loss:?}, {acknowledged:?}");
            report.add(&judge(acknowledged, &found), &moment);
            report.add_dropped(volume.stats());
        }
        Ok((report, operations))
    }
}
