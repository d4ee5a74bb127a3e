use super::ended;
use apolo_chaos::clusters::{
    Spans,
    troubles::{Outcome, SECONDS_MAX, Trial, Trouble, available, heading},
};
use clap::{ValueEnum as _, value_parser};
use futures_util::{StreamExt as _, stream};
use std::{env, error::Error, path::PathBuf, process::ExitCode};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The apolo binary [default: the one beside this program]
    #[arg(long, value_name = "FILE")]
    apolo: Option<PathBuf>,
    /// The older apolo binary for the row `upgrade`.
    #[arg(long, value_name = "FILE", required_if_eq("rows", "upgrade"))]
    from: Option<PathBuf>,
    /// Rows, separated by commas [default: all; `upgrade` only with --from]
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Trouble>,
    /// Rows to leave out.
    #[arg(long, value_delimiter = ',', value_name = "ROWS", hide_possible_values = true)]
    skip: Vec<Trouble>,
    /// Events a second, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "50,2000", value_parser = value_parser!(u64).range(25..=20_000))]
    rates: Vec<u64>,
    /// Length of each lasting trouble [default: 30; 60 for `discord-refuses` and `busy`]
    #[arg(long, value_parser = value_parser!(u64).range(10..=SECONDS_MAX))]
    seconds: Option<u64>,
    /// Length of the row `busy` alone; 2400 is 40 minutes.
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(1..=SECONDS_MAX))]
    busy_seconds: Option<u64>,
    /// Runs of each row, each with a new cluster.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    repeat: u16,
    /// Rows that run at the same time. `busy` and the kills always run alone, after the others.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    at_once: u16,
    /// Print the warnings of each node's status.
    #[arg(long)]
    warnings: bool,
    /// Keep the nodes' logs and warnings here, in a directory for each run.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
}

pub(super) async fn run(arguments: &Arguments) -> ExitCode {
    ended(print_table(arguments).await)
}

/// Runs a trial in this process, and prints its outcome. Both are JSON.
pub(super) async fn run_one(trial: &str) -> Result<(), Box<dyn Error>> {
    let outcome = Box::pin(serde_json::from_str::<Trial>(trial)?.run_here()).await?;
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(())
}

async fn print_table(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    let program = &env::current_exe()?;
    let trials = arguments.trials()?;
    available()?;
    println!("{}", heading());
    let mut outcomes = Vec::new();
    for (alone, at_once) in [(false, arguments.at_once), (true, 1)] {
        let chosen = trials.iter().filter(|trial| trial.trouble.runs_alone() == alone);
        let runs = chosen.map(|trial| async move { (trial, trial.run_isolated(program).await) });
        let mut runs = stream::iter(runs).buffer_unordered(at_once.into());
        while let Some((trial, result)) = runs.next().await {
            match result {
                Ok(outcome) => {
                    println!("{outcome}");
                    if arguments.warnings {
                        outcome.warnings.iter().for_each(|warning| println!("    {warning}"));
                    }
                    outcomes.push(outcome);
                }
                Err(error) => println!("{:<17} {:>5} FAILED: {error}", trial.trouble, trial.rate),
            }
        }
    }
    if arguments.repeat > 1 {
        print_figures(&mut outcomes);
    }
    match trials.len() - outcomes.iter().filter(|outcome| outcome.misses().is_empty()).count() {
        0 => Ok(()),
        missed => Err(format!("{missed} of {} runs missed their goal", trials.len()).into()),
    }
}

/// Prints the distribution of each repeated row's own figure.
fn print_figures(outcomes: &mut [Outcome]) {
    let row = |outcome: &Outcome| (outcome.trouble, outcome.rate);
    outcomes.sort_by_key(row);
    for runs in outcomes.chunk_by(|one, other| row(one) == row(other)) {
        let spans: Spans = runs.iter().map(|outcome| outcome.figure().1).collect();
        println!("{:<17} {:>5} {}: {spans}", runs[0].trouble, runs[0].rate, runs[0].figure().0);
    }
}

impl Arguments {
    fn trials(&self) -> Result<Vec<Trial>, Box<dyn Error>> {
        let find = |file: &PathBuf| {
            file.canonicalize().map_err(|error| format!("no apolo at {}: {error}", file.display()))
        };
        let beside = env::current_exe()?.with_file_name("apolo");
        let apolo = find(self.apolo.as_ref().unwrap_or(&beside))?;
        let older = self.from.as_ref().map(find).transpose()?;
        let rows = if self.rows.is_empty() { Trouble::value_variants() } else { &self.rows };
        let is_wanted = |row: &&Trouble| {
            !self.skip.contains(row) && (**row != Trouble::Upgrade || older.is_some())
        };
        let mut trials = Vec::new();
        for &rate in &self.rates {
            for &trouble in rows.iter().filter(is_wanted) {
                let seconds = self.busy_seconds.filter(|_| trouble == Trouble::Busy);
                trials.extend((1..=self.repeat).map(|run| {
                    Trial {
                        trouble,
                        rate,
                        lasts: trouble.lasts(seconds.or(self.seconds)),
                        apolo: apolo.clone(),
                        older: older.clone().filter(|_| trouble == Trouble::Upgrade),
                        logs: self
                            .logs
                            .as_ref()
                            .map(|folder| folder.join(format!("{trouble}-{rate}-{run}"))),
                    }
                }));
            }
        }
        Ok(trials)
    }
}
