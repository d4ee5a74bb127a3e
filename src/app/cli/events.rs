//! `apolo events`.

use std::time::Duration;

use apolo_base::model::escaped;
use apolo_ports::timeline::TimelineEntry;

use super::{
    CommandFailure,
    client::Events,
    configure::warn,
    dev_runs::FlagsOrDev,
    output::{json_line, say_exactly, say_on, timestamp},
};

/// How often `--follow` asks for new events. To a person this looks immediate.
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Shows the last 1,024 events, also from before a restart. You can ask any node:
all see the same events while they run. Older ones are in the leader's log.

Examples:
  apolo events                        past events
  apolo events --follow               past and new events, until Ctrl-C
  apolo events --json | jq -r 'select(.kind == \"failover\") | .tookMs'")]
pub(super) struct Arguments {
    /// Keep printing new events
    #[arg(long, short)]
    follow: bool,
    /// Show only events after the one with this id
    #[arg(long, value_name = "ID", default_value_t = 0, hide_default_value = true)]
    since: u64,
    /// Print one JSON object on each line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    flags: FlagsOrDev,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let client = arguments.flags.client()?;
    let mut seen = arguments.since;
    let mut silent = false;
    let mut answered = false;
    loop {
        match client.events(seen).await {
            Ok(Events { entries, forgotten }) => {
                silent = false;
                answered = true;
                if forgotten > 0 {
                    warn(&format!(
                        "this node no longer has {forgotten} earlier events; the leader's log has them"
                    ));
                }
                for entry in entries {
                    seen = entry.id;
                    let read = if arguments.json {
                        say_exactly(&json_line(&entry)?)?
                    } else {
                        say_on(line(&entry))?
                    };
                    if !read {
                        return Ok(());
                    }
                }
            }
            // With `--follow`, events after the node's restart should be shown too.
            Err(failure) if arguments.follow && answered => {
                if !std::mem::replace(&mut silent, true) {
                    warn(&format!("{}; trying again", failure.message()));
                }
            }
            Err(failure) => return Err(failure),
        }
        if !arguments.follow {
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

pub(super) fn line(entry: &TimelineEntry) -> String {
    format!("{}  {:<17}  {}", timestamp(entry.at_ms), entry.kind.as_str(), escaped(&entry.text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::UnixMillis;
    use apolo_ports::timeline::FactKind;

    #[test]
    fn a_line_has_the_time_the_kind_and_the_sentence() {
        let entry = TimelineEntry {
            id: 3,
            at_ms: UnixMillis(1_795_820_000_123),
            kind: FactKind::NodeBack,
            node: Some("apolo-0".to_owned()),
            from: None,
            shards: Vec::new(),
            took_ms: None,
            text: "apolo-0 is back".to_owned(),
        };

        assert_eq!(line(&entry), "2026-11-27T22:53:20.123Z  nodeBack           apolo-0 is back");
    }
}
