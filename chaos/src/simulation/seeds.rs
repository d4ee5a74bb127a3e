//! Runs many seeds, each in a process of its own, and sums up what has occurred in them.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    io::{self, Write},
    ops::Range,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};
use nix::sys::resource::{UsageWho, getrusage};
use tokio::time::Instant;

use super::buffer::{FULL_BUFFERS, OUTRUN_RESUMES, SHORTENED_REPLAYS};
use super::checks::{Condition, states::RAISED_FORMATS};
use super::discord::REFUSED_RESUMES;
use super::disk::{SENT_SNAPSHOTS, SNAPSHOTS};
use super::faults::Fault;
use super::load::{library::BROKEN_LOADS, members::MOVED_LISTS, second_client::SECOND_CLIENTS};
use super::plan::{Choices, PAUSE_POINTS};
use super::record::Outcome;
use super::troubles::Trouble;
use super::world::Shared;
use super::{Arguments, arguments_for, describe_failure};

#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    simulated: Duration,
    counts: BTreeMap<String, u64>,
    failures: BTreeSet<(u64, String)>,
}

/// Returns whether all seeds have passed.
pub(crate) fn run(seeds: Range<u64>, arguments: &Arguments) -> io::Result<bool> {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} seeds, {eta} left{msg}");
    let all = &arguments.choices();
    let progress = ProgressBar::new((seeds.end - seeds.start).saturating_mul(all.len() as u64))
        .with_style(style.map_err(io::Error::other)?);
    let seeds = seeds.flat_map(|seed| all.iter().map(move |choices| (seed, *choices)));
    let began = Instant::now();
    let seeds = Shared::new(seeds);
    let totals = Shared::<Totals>::default();
    let work = || -> io::Result<()> {
        loop {
            let may_go_on = arguments.keep_going || totals.lock().failures.is_empty();
            let Some((seed, choices)) = seeds.lock().next().filter(|_| may_go_on) else {
                return Ok(());
            };
            let mut outcome = run_checked(seed, choices, arguments)?;
            outcome.failure =
                outcome.failure.map(|failure| describe_failure(seed, choices, &failure));
            let mut totals = totals.lock();
            totals.add(seed, outcome);
            progress.inc(1);
            if !totals.failures.is_empty() {
                progress.set_message(format!(", {} failed", totals.failures.len()));
            }
        }
    };
    let cores = thread::available_parallelism()?.get();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
    })?;
    progress.finish_and_clear();
    totals.lock().print(&mut io::stdout().lock(), arguments, began.elapsed())
}

fn run_checked(seed: u64, choices: Choices, arguments: &Arguments) -> io::Result<Outcome> {
    let mut outcome = run_process(seed, choices)?;
    if arguments.twice && outcome.failure.is_none() {
        let again = run_process(seed, choices)?;
        outcome.simulated += again.simulated;
        if again.digest != outcome.digest {
            let why =
                "two runs have different digests; compare their traces to see where they part";
            outcome.failure = Some(why.to_owned());
        }
    }
    Ok(outcome)
}

fn run_process(seed: u64, choices: Choices) -> io::Result<Outcome> {
    let output = Command::new(env::current_exe()?)
        .args(["--json", "--seed", &seed.to_string()])
        .args(arguments_for(choices))
        .stdin(Stdio::null())
        .output()?;
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        let said = String::from_utf8_lossy(&output.stderr);
        let failure =
            Some(format!("its process has ended with {}: {}", output.status, said.trim()));
        Outcome { failure, ..Outcome::default() }
    }))
}

impl Totals {
    fn add(&mut self, seed: u64, Outcome { failure, simulated, counts, .. }: Outcome) {
        self.seeds += 1;
        self.simulated += simulated;
        self.failures.extend(failure.map(|failure| (seed, failure)));
        for (name, count) in counts {
            *self.counts.entry(name).or_default() += count;
        }
    }

    fn print(
        &self,
        out: &mut impl Write,
        arguments: &Arguments,
        took: Duration,
    ) -> io::Result<bool> {
        let groups = [
            ("faults", Fault::ALL.map(|(name, _)| name).to_vec()),
            ("troubles", Trouble::ALL.map(|(name, _)| name).to_vec()),
            ("pause points", PAUSE_POINTS.map(|(name, _)| name).to_vec()),
            (
                "rare paths",
                vec![
                    SNAPSHOTS,
                    SENT_SNAPSHOTS,
                    REFUSED_RESUMES,
                    OUTRUN_RESUMES,
                    SHORTENED_REPLAYS,
                    FULL_BUFFERS,
                    RAISED_FORMATS,
                    BROKEN_LOADS,
                    SECOND_CLIENTS,
                    MOVED_LISTS,
                ],
            ),
            ("checks", Condition::ALL.map(|(name, _)| name).to_vec()),
        ];
        // A few hundred seeds may lack these, so `--require-all` does not ask for them.
        let rarest = [OUTRUN_RESUMES, SHORTENED_REPLAYS, FULL_BUFFERS];
        let mut never = Vec::new();
        for (title, names) in groups {
            writeln!(out, "{title}")?;
            for name in names {
                let count = self.counts.get(name).copied().unwrap_or_default();
                writeln!(out, "{count:>12}  {name}")?;
                let is_required = arguments.require_all && !rarest.contains(&name);
                never.extend((count == 0 && is_required).then_some(name));
            }
        }
        let seeds = self.seeds;
        let failed = self.failures.len();
        let simulated = self.simulated.as_secs_f64();
        let hours = simulated / 3_600.0;
        let speed = simulated / processor_seconds()?;
        writeln!(
            out,
            "\n{seeds} seeds, {failed} failed: {hours:.1} simulated hours in {took:.0?}"
        )?;
        writeln!(out, "{speed:.0} simulated seconds for each second of one core")?;
        for (_, failure) in &self.failures {
            writeln!(out, "\n{failure}")?;
        }
        if !never.is_empty() {
            writeln!(out, "\nnever occurred: {}", never.join("; "))?;
        }
        Ok(self.failures.is_empty() && never.is_empty())
    }
}

/// The processor time of all processes that have run a seed.
fn processor_seconds() -> io::Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let times = [usage.user_time(), usage.system_time()];
    Ok(times.iter().map(|time| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6).sum())
}
