//! `apolo rest`.

use std::fmt::Write as _;

use super::{
    CommandFailure,
    client::ApiClient,
    configure::configure,
    output::{say, say_json, table, thousands},
};
use apolo_base::config::ClientFlags;
use apolo_base::model::escaped;
use apolo_ports::api::{INVALID_BANNED, RestRouteRow, RestView};

const TITLES: &[&str] =
    &["route", ">requests", "answers", ">refused", ">invalid", ">mean wait", ">longest wait"];

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Counts the requests of all running nodes since they started. `refused` are those
that a node has answered itself. `invalid` are the answers of the last ten
minutes that count towards Discord's ban; their routes come first.

Examples:
  apolo rest
  apolo rest --json | jq .limit")]
pub(super) struct Arguments {
    /// Print the API's answer as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    flags: ClientFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let view = ApiClient::new(&configure(arguments.flags)?)?.view().await?;
    let Some(rest) = view.rest else {
        let text = format!("{} has not started yet", view.node.name);
        return Err(CommandFailure::failed(text).help("`apolo status` shows what it waits for."));
    };
    if arguments.json { say_json(&rest) } else { say(describe(&rest).trim_end()) }
}

/// The limit and the nearness of the ban, on one line.
pub(super) fn summary(rest: &RestView) -> String {
    let limit = match (rest.setting.as_str(), rest.limit) {
        ("off", _) => "not limited (--rest-limit off)".to_owned(),
        ("auto", Some(limit)) => format!("{} requests a second, learned", thousands(limit.into())),
        (_, Some(limit)) => format!("{} requests a second", thousands(limit.into())),
        (_, None) => "no global limit learned yet".to_owned(),
    };
    format!(
        "REST: {limit}; {} waiting; {} of {} invalid answers in ten minutes",
        thousands(rest.waiting),
        thousands(rest.invalid),
        thousands(INVALID_BANNED)
    )
}

fn describe(rest: &RestView) -> String {
    let mut text = format!("{}\n", summary(rest));
    if let Some(limit) = rest.anonymous_limit {
        let _ = writeln!(text, "without the bot's token: {limit} requests a second, learned");
    }
    if rest.routes.is_empty() {
        text.push_str("no request has passed through a node\n");
    } else {
        let _ = writeln!(text, "\n{}\n", table(TITLES, rest.routes.iter().map(cells)));
    }
    for note in rest.notes() {
        let _ = writeln!(text, "warning: {}", escaped(&note));
    }
    text
}

fn cells(row: &RestRouteRow) -> Vec<String> {
    let answers =
        row.statuses.iter().map(|answer| format!("{}: {}", answer.status, thousands(answer.count)));
    let wait = |us: Option<u64>| {
        us.map_or_else(|| "-".to_owned(), |us| format!("{:.1} ms", us as f64 / 1_000.0))
    };
    vec![
        row.route.clone(),
        thousands(row.requests()),
        answers.collect::<Vec<_>>().join("  "),
        thousands(row.refused),
        thousands(row.recently_invalid),
        wait(row.wait_us_sum.checked_div(row.permits)),
        wait((row.permits > 0).then_some(row.wait_us_max)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_ports::api::sample_rest;

    #[test]
    fn the_table_shows_answers_waits_and_the_nearness_of_the_ban() {
        let text = describe(&RestView { limit: Some(1_200), ..sample_rest() });

        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.starts_with("REST: 1,200 requests a second, learned; 0 waiting; 6,000 of"));
        assert!(words.contains("bans/:id 6,000 403: 6,000 0 6,000 1.5 ms 80.0 ms"), "{text}");
        assert!(words.contains("warning: Discord has answered 6000"), "{text}");
    }
}
