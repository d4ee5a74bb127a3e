//! Measures what `apolo ship` costs the users of a discord.js bot with nine processes of 20 guilds on three machines.
//!
//! Each build takes 10 s, and users send 18 commands a second. The runs follow each other on one cluster, so the last one
//! takes back the one before it.

use std::{fmt, process::Output, time::Duration};

use apolo::{
    GuildId, ShardTotal,
    simulator::{Options, Simulator},
};
use harness::{apolo, nodes::PATIENT, said, shipping::Rig};
use serde_json::json;
use tokio::{
    process::Command,
    time::{Instant, interval, sleep},
};

const COMMANDS_PER_SECOND: u32 = 18;

/// How long Discord waits for the answer to a command.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

/// The head of the table whose rows are [`ShipFigures`].
pub const HEADING: &str = "\
run                              exit  seconds  failed commands  machines (before a trial)  processes";

/// What one run of `apolo ship` has done.
#[derive(Debug)]
pub struct ShipFigures {
    name: &'static str,
    status: Option<i32>,
    took: Duration,
    commands: usize,
    failed_commands: usize,
    reach: Reach,
    /// How many processes have run the commit.
    processes: usize,
}

/// How many machines have had a commit in their folder.
#[derive(Debug, Default)]
struct Reach {
    at_all: [bool; 3],
    /// Before any process has run it.
    untried: [bool; 3],
}

/// Starts the cluster, and reports each run when it has ended. The process must be in
/// [a network of its own](harness::machines::isolated).
///
/// # Errors
///
/// If the machine lacks a tool, or a run has another exit status than it should.
pub async fn measure(report: impl Fn(&ShipFigures)) -> Result<(), String> {
    let help = apolo().args(["ship", "--help"]).output().map_err(|error| error.to_string())?;
    let nine_shards = |discord: &mut Options| {
        discord.recommended_shards = ShardTotal::new(9).expect("a valid total");
        discord.guilds = 9 * 20;
    };
    let flags =
        format!("{PATIENT} --deploy=start-first --bot-moves=always --repeats=on --bot-shards 9");
    let mut rig = Rig::with_discord(&flags, nine_shards).await.ok_or("a tool is missing")?;
    rig.machines.stop_writing();
    // Version 0.6.0 does not give the node's `PATH` to a build.
    let slow_build = "echo 10 >pause; sed -i 's/ from-node;//' build.sh";
    let mut runs = vec![("a good ship", Some(slow_build), None, 0)];
    if said(&help).contains("--check") {
        runs.push(("a silent commit fails --check", Some("touch mute"), Some("--check=false"), 1));
    }
    runs.push(("a silent commit without --check", Some("touch mute"), None, 0));
    runs.push(("--rollback after that", None, Some("--rollback"), 0));

    let mut good_version = None;
    for (name, change, flag, status) in runs {
        let pushed = change.map(|script| rig.push(script));
        good_version = good_version.or(pushed);
        let version = pushed.or(good_version).expect("the first run pushes");
        let (figures, output) = Box::pin(ship(&rig, name, flag, version)).await?;
        report(&figures);
        if figures.status != Some(status) {
            return Err(format!("{name}: {}", said(&output)));
        }
    }
    Ok(())
}

async fn ship(
    rig: &Rig,
    name: &'static str,
    flag: Option<&str>,
    version: u32,
) -> Result<(ShipFigures, Output), String> {
    let starts = || rig.starts_of(version).into_iter().sum::<usize>();
    let starts_before = starts();
    let discord = &rig.machines.nodes.discord;
    let mut commands = Vec::new();
    let mut reach = Reach::default();
    let follow_folders = async {
        let mut is_untried = true;
        loop {
            is_untried = is_untried && starts() == starts_before;
            for nth in 0..3 {
                let has_commit = rig.checked_out(nth) == Some(version);
                reach.at_all[nth] |= has_commit;
                reach.untried[nth] |= has_commit && is_untried;
            }
            sleep(Duration::from_millis(500)).await;
        }
    };
    let mut ship = Command::from(rig.command());
    ship.args(rig.arguments()).args(flag);

    let began = Instant::now();
    let output = tokio::select! {
        output = ship.output() => output.map_err(|error| error.to_string())?,
        () = send_commands(discord, rig.machines.nodes.guilds(), &mut commands) => unreachable!("it goes on"),
        () = follow_folders => unreachable!("it goes on"),
    };
    let took = began.elapsed();

    sleep(ANSWERED_WITHIN).await;
    let figures = ShipFigures {
        name,
        status: output.status.code(),
        took,
        commands: commands.len(),
        failed_commands: commands.iter().filter(|id| discord.seen(**id).is_none()).count(),
        reach,
        processes: starts() - starts_before,
    };
    Ok((figures, output))
}

/// Uses the guilds in turn, and notes the id of each command.
async fn send_commands(discord: &Simulator, guilds: Vec<GuildId>, sent: &mut Vec<u64>) {
    let command = json!({ "id": "1", "type": 1, "name": "ping" });
    let mut ticks = interval(Duration::from_secs(1) / COMMANDS_PER_SECOND);
    for guild in guilds.into_iter().cycle() {
        ticks.tick().await;
        sent.push(discord.interact(guild, 1, &command, None).expect("the guilds never change"));
    }
}

impl fmt::Display for ShipFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |machines: [bool; 3]| machines.into_iter().filter(|has| *has).count();
        write!(
            f,
            "{:<32} {:>4} {:>8.1} {:>16} {:>26} {:>10}",
            self.name,
            self.status.unwrap_or(-1),
            self.took.as_secs_f64(),
            format!("{} of {}", self.failed_commands, self.commands),
            format!("{} ({})", count(self.reach.at_all), count(self.reach.untried)),
            self.processes
        )
    }
}
