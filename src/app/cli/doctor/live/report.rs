//! Says what the findings mean for apolo's promises, in a text that can be pasted into an issue. Pure.

use std::fmt::Write as _;

use super::super::{CheckVerdict, Finding, line};

/// How the detail of a trial begins that has neither confirmed nor refuted its assumption.
pub(super) const UNFINISHED: &str = "the trial did not finish";

/// Each promise, after the check of the assumption on which it rests.
const PROMISES: [(&str, &str); 6] = [
    ("replay", "a failover, a drain or a restart loses no event"),
    ("buffer", "a busy shard, or one whose bot is away, keeps its session through a move"),
    ("away", "a node that is back within a minute keeps its sessions"),
    ("address", "another machine can take a session over"),
    ("takeover", "a frozen or isolated node costs no session"),
    ("events", "a resharding finishes, and loses no event"),
];

/// The findings have counts and types of events, but no token, id or content.
pub(in crate::app::cli::doctor) fn report(findings: &[Finding]) -> String {
    let mut text = format!("```text\napolo {}, doctor --live\n\n", env!("CARGO_PKG_VERSION"));
    text.extend(findings.iter().map(line));
    text.push('\n');
    for (check, promise) in PROMISES {
        let found =
            findings.iter().find(|it| it.check == check && !it.detail.starts_with(UNFINISHED));
        let verdict = match found.map(|it| it.verdict) {
            Some(CheckVerdict::Ok) => "holds",
            Some(CheckVerdict::Warning) => "in doubt",
            Some(CheckVerdict::Failure) => "BROKEN",
            Some(CheckVerdict::Skipped) | None => "not tested",
        };
        let _ = writeln!(text, "{verdict:<11} {promise}");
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
            Finding::failure("away", UNFINISHED, ""),
            Finding::failure("takeover", "", ""),
        ]);

        let verdict =
            |(_, promise)| text.lines().find_map(|it| it.strip_suffix(promise)).unwrap().trim();
        let untested = "not tested";
        assert_eq!(
            PROMISES.map(verdict),
            ["holds", "in doubt", untested, untested, "BROKEN", untested]
        );
    }
}
