//! Says what the findings mean for apolo's promises, in a text that can be pasted into an issue. Pure.

use std::fmt::Write as _;

use super::super::{CheckVerdict, Finding, line};

const NOT_TESTED: &str = "not tested";

/// Each promise, after the check of the assumption on which it rests.
const PROMISES: [(&str, &str); 6] = [
    ("replay", "a failover, a drain or a restart loses no event"),
    (
        "buffer",
        "a shard with one guild keeps its session through a move, also while its bot is away",
    ),
    ("away", "a node that is back within a minute keeps its sessions"),
    ("address", "another machine can take a session over"),
    ("takeover", "a frozen or isolated node costs no session"),
    ("events", "a resharding finishes, and loses no event"),
];

/// No trial makes so many events, even if the test bot has many guilds.
const LARGER_BOTS: &str =
    "the same for larger bots, for which apolo assumes a buffer of up to 3,500 events";

/// The findings have counts and types of events, but no token, id or content.
pub(in crate::app::cli::doctor) fn report(findings: &[Finding]) -> String {
    let mut text = format!("```text\napolo {}, doctor --live\n\n", env!("CARGO_PKG_VERSION"));
    text.extend(findings.iter().map(line));
    text.push('\n');
    let verdict_of = |check| {
        let mut finished = findings.iter().filter(|finding| !finding.is_unfinished);
        finished.find(|finding| finding.check == check).map(|finding| finding.verdict)
    };
    for (check, promise) in PROMISES {
        // Every move ends with a RESUME at an older event.
        let lacks_replay = check == "buffer" && verdict_of("replay") == Some(CheckVerdict::Failure);
        let verdict = match verdict_of(check) {
            Some(CheckVerdict::Ok) if !lacks_replay => "holds",
            Some(CheckVerdict::Ok | CheckVerdict::Warning) => "in doubt",
            Some(CheckVerdict::Failure) => "BROKEN",
            Some(CheckVerdict::Skipped) | None => NOT_TESTED,
        };
        let _ = writeln!(text, "{verdict:<11} {promise}");
        if check == "buffer" {
            let _ = writeln!(text, "{NOT_TESTED:<11} {LARGER_BOTS}");
        }
    }
    text + "```\nThis report has no secret. Please paste it into an issue of apolo, also if all holds."
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_is_only_broken_if_its_trial_has_finished() {
        let text = report(&[
            Finding::ok("replay", ""),
            Finding::warning("buffer", "", ""),
            super::super::unfinished("away", ""),
            Finding::failure("takeover", "", ""),
        ]);

        let verdict =
            |(_, promise)| text.lines().find_map(|line| line.strip_suffix(promise)).unwrap().trim();
        let untested = "not tested";
        assert_eq!(
            PROMISES.map(verdict),
            ["holds", "in doubt", untested, untested, "BROKEN", untested]
        );
    }
}
