//! Counts what the users have got, and compares two plays.
//!
//! The first word of a count says when apolo is worse:
//!
//! | word | users want it | apolo is worse if it happens |
//! |---|---|---|
//! | `due` | once | more often than once and than alone, or never but alone |
//! | `notice` | rarely | more often than alone |
//! | `fault` | never | at all, but never alone; its count depends on the machine's speed |
//! | `aside` | never | at all, if the habit's row says `never` |

use std::collections::{BTreeMap, BTreeSet};

use super::{row::Row, users::Question};

/// What one play has given the users.
#[derive(Default)]
pub(super) struct Outcome {
    /// By act and text.
    counts: BTreeMap<(&'static str, String), usize>,
    posts_counted: usize,
    /// The payments that the bot had confirmed but not saved, at the end of the last act.
    unsaved: isize,
    /// What the bot and apolo have printed.
    pub(super) output: String,
}

impl Outcome {
    pub(super) fn count(&mut self, act: &'static str, what: &str) {
        *self.counts.entry((act, what.to_owned())).or_default() += 1;
    }

    /// Counts the posts since the last act.
    pub(super) fn count_posts(&mut self, act: &'static str, asked: &[Question], posts: &[String]) {
        let new = &posts[std::mem::replace(&mut self.posts_counted, posts.len())..];
        for post in new {
            if ["due ", "notice ", "fault ", "aside "].iter().any(|prefix| post.starts_with(prefix))
            {
                self.count(act, post);
            }
        }
        let Some(saved) = numbers(new, "saved ").last() else { return };
        let paid =
            numbers(posts, "answer ").filter(|number| asked[*number].kind == "message").count();
        let unsaved = paid.cast_signed() - saved.cast_signed();
        if unsaved > std::mem::replace(&mut self.unsaved, unsaved) {
            self.count(act, "fault confirmed changes are lost");
        }
    }

    /// An answer may come in a later act than its question, so this comes last.
    pub(super) fn count_answers(&mut self, asked: &[Question], posts: &[String]) {
        let answers: Vec<_> = numbers(posts, "answer ").collect();
        for (number, Question { act, kind, is_in_gap }) in asked.iter().enumerate() {
            match answers.iter().filter(|answer| **answer == number).count() {
                0 if *is_in_gap => self.count(act, &format!("aside {kind} is lost in the gap")),
                0 => self.count(act, &format!("fault {kind} has no answer")),
                1 => {}
                _ => self.count(act, &format!("fault {kind} is answered twice")),
            }
        }
    }
}

/// Why the habit fails its test.
pub(super) fn complaints(row: &Row, alone: &Outcome, apolo: &Outcome) -> Vec<String> {
    let mut complaints = Vec::new();
    for key in alone.counts.keys().chain(apolo.counts.keys()).collect::<BTreeSet<_>>() {
        let [alone, apolo] =
            [alone, apolo].map(|outcome| outcome.counts.get(key).copied().unwrap_or(0));
        let name = format!("{}: {}", key.0, key.1);
        let is_forbidden = apolo > 0 && row.values("never").any(|text| name.contains(text));
        if is_forbidden || is_worse(&key.1, alone, apolo) {
            complaints.push(format!("{name}: {apolo} times under apolo, and {alone} times alone"));
        }
    }
    complaints
}

fn is_worse(what: &str, alone: usize, apolo: usize) -> bool {
    match what.split(' ').next() {
        Some("due") => apolo > alone.max(1) || apolo < alone.min(1),
        Some("notice") => apolo > alone,
        Some("fault") => apolo > 0 && alone == 0,
        _ => false,
    }
}

fn numbers<'a>(posts: &'a [String], start: &'a str) -> impl Iterator<Item = usize> {
    posts.iter().filter_map(move |post| post.strip_prefix(start)?.parse().ok())
}

#[test]
fn apolo_may_do_better_but_not_worse() {
    for (what, alone, apolo) in [("due", 0, 1), ("due", 2, 1), ("notice", 1, 0), ("fault", 1, 9)] {
        assert!(!is_worse(what, alone, apolo), "{what} {alone} {apolo}");
    }
    for (what, alone, apolo) in [("due", 1, 0), ("due", 0, 2), ("notice", 0, 1), ("fault", 0, 1)] {
        assert!(is_worse(what, alone, apolo), "{what} {alone} {apolo}");
    }
}
