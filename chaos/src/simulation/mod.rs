//! Runs whole clusters of real nodes in simulated time. One seed decides everything in a run.
//!
//! ```text
//!  seed ─▶ plan ─▶ run ─┬─ faults ─▶ cluster ─▶ machine: two threads, a disk, a clock ─▶ apolo's node
//!                       ├─ troubles ───┤                                                   │
//!                       ├─ scenarios ──┘                                                   │
//!                       ├─ discord ◀── the shards                                          │
//!                       ├─ load: bots, processes, keys, jobs, messages ◀───────────────────┘
//!                       └─ checks ─▶ record: counts, timeline, digest, the first failure
//! ```
//!
//! Each seed has a process of its own, with one thread. `system` gives that thread its clock and its random numbers.
//! Each of a node's runtimes is a `thread`, which runs only when the simulation calls it. So a node freezes when it is
//! not called, and is killed when it is forgotten. `seeds` runs many such processes.

mod buffer;
mod checks;
mod cluster;
mod discord;
mod disk;
mod faults;
mod load;
mod machine;
mod plan;
mod record;
mod reshardings;
mod run;
mod scenarios;
mod seeds;
mod system;
mod thread;
mod troubles;
mod world;

use std::{
    io::{self, Write as _},
    ops::Range,
    path::PathBuf,
    process::ExitCode,
};

use apolo::hooks::PlantedFault;
use clap::{ArgGroup, Parser};

use plan::{Choices, PLANTED_FAULTS};
use record::Outcome;
use troubles::Trouble;

/// Runs whole clusters of apolo in simulated time, with faults
#[derive(Debug, Parser)]
#[command(name = "chaos/simulation", bin_name = "chaos/simulation")]
#[command(group(ArgGroup::new("which").required(true).args(["seed", "seeds"])))]
struct Arguments {
    /// Run one seed, and print its timeline and its digest
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Run the seeds from A to B, without B, on all cores
    #[arg(long, value_name = "A..B", value_parser = seed_range)]
    seeds: Option<Range<u64>>,
    /// Write the whole trace of one seed, with the nodes' logs, to this file
    #[arg(long, value_name = "FILE", conflicts_with = "seeds")]
    trace: Option<PathBuf>,
    /// Turn on a known bug, to see that the simulation finds it
    #[arg(long, value_name = "NAME", value_parser = planted_fault)]
    plant: Option<PlantedFault>,
    /// Give every run this lasting trouble, and no other fault
    #[arg(long, value_name = "NAME", value_parser = trouble)]
    trouble: Option<Trouble>,
    /// Play the scenarios with this in their name, instead of random faults; with --seed, only the first
    #[arg(long, value_name = "TEXT", value_parser = scenario, conflicts_with = "trouble")]
    scenario: Option<String>,
    /// Run each seed twice, and fail if the digests differ
    #[arg(long, conflicts_with = "seed")]
    twice: bool,
    /// Continue after a failure
    #[arg(long, conflicts_with = "seed")]
    keep_going: bool,
    /// Fail if a fault, a pause point or a check has never occurred
    #[arg(long, conflicts_with = "seed")]
    require_all: bool,
    /// Print the outcome as JSON, for the process that runs many seeds
    #[arg(long, hide = true, conflicts_with = "seeds")]
    json: bool,
}

impl Arguments {
    /// One for each run of a seed.
    fn choices(&self) -> Vec<Choices> {
        let with = |scenario| Choices { planted: self.plant, trouble: self.trouble, scenario };
        match &self.scenario {
            Some(text) => scenarios::named(text).map(Some).map(with).collect(),
            None => vec![with(None)],
        }
    }
}

pub(crate) fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let passed = match (arguments.seed, &arguments.seeds) {
        (Some(seed), _) => run_one(seed, &arguments),
        (None, Some(seeds)) => seeds::run(seeds.clone(), &arguments),
        (None, None) => unreachable!("clap requires one of them"),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            let _ = writeln!(io::stderr(), "error: {error}");
            ExitCode::from(2)
        }
    }
}

fn run_one(seed: u64, arguments: &Arguments) -> io::Result<bool> {
    let choices = arguments.choices()[0];
    let outcome = run::run(seed, choices, arguments.trace.as_deref())?;
    let mut out = io::stdout().lock();
    if arguments.json {
        writeln!(out, "{}", serde_json::to_string(&outcome)?)?;
    } else {
        let Outcome { timeline, failure, digest, .. } = &outcome;
        writeln!(out, "{}", timeline.join("\n"))?;
        if let Some(failure) = failure {
            writeln!(out, "\n{}\n", describe_failure(seed, choices, failure))?;
        }
        writeln!(out, "{digest:016x}")?;
    }
    Ok(outcome.failure.is_none())
}

/// The broken condition, and the command that repeats it.
fn describe_failure(seed: u64, choices: Choices, failure: &str) -> String {
    let rest =
        arguments_for(choices).into_iter().flat_map(|argument| [" ", argument]).collect::<String>();
    format!("seed {seed} failed: {failure}\nrepeat it with: chaos/simulation --seed {seed}{rest}")
}

fn arguments_for(Choices { planted, trouble, scenario }: Choices) -> Vec<&'static str> {
    let named = PLANTED_FAULTS.iter().filter(|(_, fault)| Some(*fault) == planted);
    let trouble = trouble.map(|trouble| ["--trouble", trouble.name()]);
    let scenario = scenario.map(|(name, _)| ["--scenario", name]);
    named.map(|(name, _)| ["--plant", name]).chain(trouble).chain(scenario).flatten().collect()
}

fn seed_range(text: &str) -> Result<Range<u64>, String> {
    let range = || {
        let (first, end) = text.split_once("..")?;
        Some(first.parse().ok()?..end.parse().ok()?)
    };
    range()
        .filter(|seeds: &Range<u64>| !seeds.is_empty())
        .ok_or_else(|| "write two numbers, the lower one first, such as 0..200".to_owned())
}

fn planted_fault(text: &str) -> Result<PlantedFault, String> {
    find_by_name(PLANTED_FAULTS, text)
}

fn trouble(text: &str) -> Result<Trouble, String> {
    find_by_name(Trouble::ALL, text)
}

fn scenario(text: &str) -> Result<String, String> {
    let names = || scenarios::named("").flat_map(|(name, _)| ["\n  ", name]).collect::<String>();
    let found = scenarios::named(text).next().map(|_| text.to_owned());
    found.ok_or_else(|| format!("the names are{}", names()))
}

fn find_by_name<T: Copy, const N: usize>(all: [(&str, T); N], text: &str) -> Result<T, String> {
    let found = all.iter().find(|(name, _)| *name == text);
    found
        .map(|(_, choice)| *choice)
        .ok_or_else(|| format!("the names are {}", all.map(|(name, _)| name).join(", ")))
}
