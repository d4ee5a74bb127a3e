use super::{
    child::{ChildError, Writer, find},
    report::Report,
    subject::Subject,
    verdict::{Acknowledged, Verdict, judge},
};
use crate::powerloss::{Loss, Sector, Volume};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::path::PathBuf;

/// Options for power losses at random times, again and again on the same volume.
#[derive(Clone, Debug)]
pub struct RoundOptions {
    /// The `apolo-chaos` binary, which also runs as the child processes.
    pub program: PathBuf,
    /// The subject of the test.
    pub subject: Subject,
    /// The number of power losses.
    pub rounds: u64,
    /// The seed for the times and the losses.
    pub seed: u64,
}

/// When a round ends.
#[derive(Clone, Copy, Debug)]
enum Moment {
    /// The writer is killed after this many acknowledgements, and then the power is cut.
    KilledThenCut { acknowledgements: u64 },
    /// The power is cut after this many storage operations, including those of opening the subject. The writer
    /// continues for a moment, and gets EIO.
    CutUnderWriter { operations: u64 },
}

/// Runs the rounds. Calls `progress` after each one.
///
/// # Errors
///
/// An error of a child process. If it hangs or ends without a reason, this is also a problem of the subject.
pub fn rounds(options: &RoundOptions, mut progress: impl FnMut(u64)) -> Result<Report, ChildError> {
    let volume = options.subject.volume()?;
    let mut random = StdRng::seed_from_u64(options.seed);
    let mut report = Report::default();
    let mut acknowledged = Acknowledged::default();
    let mut life = 0;
    for round in 1..=options.rounds {
        let moment = Moment::draw(&mut random);
        let loss = draw_loss(&mut random);
        let directory = volume.path().join(format!("life-{life}"));
        let writer =
            Writer::spawn(&options.program, options.subject, &directory, None, acknowledged)?;
        let (now_acknowledged, added) = moment.reach(&volume, writer, loss)?;
        volume.restore();
        let found = find(&options.program, options.subject, &directory)?;
        let verdict = judge(now_acknowledged, &found);
        report.acknowledged += added;
        report.add(&verdict, &format!("round {round}, {moment:?}, {loss:?}, {now_acknowledged:?}"));
        // If the data is incomplete, this was counted. The next round then begins from the current state, so that the
        // same loss is not counted twice.
        acknowledged = if verdict == Verdict::Kept {
            now_acknowledged
        } else {
            life += 1;
            Acknowledged::default()
        };
        progress(round);
    }
    report.add_dropped(volume.stats());
    Ok(report)
}

impl Moment {
    fn draw(random: &mut StdRng) -> Self {
        if random.random_bool(0.5) {
            Self::KilledThenCut { acknowledgements: random.random_range(0..ACKNOWLEDGEMENTS_MAX) }
        } else {
            Self::CutUnderWriter { operations: random.random_range(1..OPERATIONS_MAX) }
        }
    }

    fn reach(
        self,
        volume: &Volume,
        mut writer: Writer,
        loss: Loss,
    ) -> Result<(Acknowledged, u64), ChildError> {
        match self {
            Self::KilledThenCut { acknowledgements } => {
                while writer.acknowledgements < acknowledgements {
                    if !writer.listen(|| false)? {
                        return Err(writer.ended());
                    }
                }
                writer.kill()?;
            }
            Self::CutUnderWriter { operations } => {
                volume.cut_after(operations, loss);
                while volume.is_powered() {
                    if !writer.listen(|| !volume.is_powered())? && volume.is_powered() {
                        return Err(writer.ended());
                    }
                }
            }
        }
        volume.power_cut(loss);
        writer.finish()
    }
}

/// The maximum number of acknowledgements before a kill. It is enough for purges, large entries and several segments of
/// the log.
const ACKNOWLEDGEMENTS_MAX: u64 = 150;
/// The maximum number of storage operations before a power loss. It ranges from the middle of opening the subject to
/// some hundred entries.
const OPERATIONS_MAX: u64 = 500;

/// A random kind of loss.
pub(super) fn draw_loss(random: &mut StdRng) -> Loss {
    let seed = random.random();
    match random.random_range(0..4) {
        0 => Loss::Everything,
        1 => Loss::Subset { seed },
        2 => Loss::Torn { seed, sector: Sector::Bytes512 },
        _ => Loss::Torn { seed, sector: Sector::Bytes4096 },
    }
}
