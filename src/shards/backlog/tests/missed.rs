//! A process goes on after its successor has failed.

use super::*;
use crate::backlog::doubt::DoubtEnd;

const LEAVE: &str = "GUILD_MEMBER_REMOVE";

/// A rig whose first process has handled the first event, and has then handed over.
fn handed_over(mut rig: Rig) -> Rig {
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    let old = rig.start(0, 5);
    rig.acknowledge(&old, 1, 1);
    let queue = rig.backlog.queue(old.bot_shard).unwrap();
    let reader = queue.release(old.id, ShardId(0), false).unwrap();
    queue.assist(reader, Intents::GUILDS, rig.now);
    rig
}

impl Rig {
    /// Lets a successor get these events, and handle those up to a sequence.
    fn try_successor(&mut self, events: &[&str], handled: u64) {
        let new = self.start(0, 6);
        events.iter().for_each(|name| self.push(name, GUILDS[0], 1));
        self.acknowledge(&new, self.taken, handled);
    }

    /// The events that the first process gets before its listing, unless it needs its guilds anew.
    fn missed(&mut self, claim: u64) -> Option<Vec<u64>> {
        let old = self.open((0, claim), Needs::Guilds, 1).unwrap();
        old.opening.has_sent_missed.then(|| old.got())
    }
}

#[test]
fn the_old_process_gets_the_handled_changes_at_once_but_no_message_or_command() {
    let mut rig = handed_over(Rig::new());
    let events = [LEAVE, "MESSAGE_CREATE", "INTERACTION_CREATE", "PRESENCE_UPDATE", LEAVE];
    rig.try_successor(&events, 5);

    let old = rig.subscribe((0, 7), Needs::Guilds, 1).unwrap();

    assert!(old.opening.has_sent_missed);
    assert_eq!(old.opening.after, at(5));
    assert_eq!(old.got(), [2, 5, 6], "the last one still waited, and comes once");
}

#[test]
fn a_process_that_has_missed_nothing_needs_no_guilds_but_a_second_attempt_does() {
    let mut rig = handed_over(Rig::new());
    rig.try_successor(&["MESSAGE_CREATE"], 2);

    assert_eq!([rig.missed(7), rig.missed(7)], [Some(vec![]), None]);
}

#[test]
fn a_new_process_gets_no_missed_changes() {
    let mut rig = handed_over(Rig::new());
    rig.try_successor(&[LEAVE], 2);

    let third = rig.start(0, 7);

    assert_eq!((third.opening.has_sent_missed, third.got()), (false, vec![]));
}

#[test]
fn the_guilds_come_anew_after_too_many_changes_a_new_session_or_five_minutes() {
    for (events, seconds) in [(&[LEAVE; 4_096][..], 0), (&["READY"], 0), (&[LEAVE], 300)] {
        let mut rig = handed_over(Rig::new());
        rig.try_successor(events, 1 + events.len() as u64);

        rig.wait(seconds);

        assert_eq!(rig.missed(7), None, "{} after {seconds} s", events[0]);
    }
}

#[test]
fn the_guilds_come_anew_if_a_change_behind_a_waiting_event_is_superseded() {
    let mut rig = handed_over(Rig::new());
    rig.try_successor(&["MESSAGE_CREATE", LEAVE], 1);

    rig.push_data("GUILD_CREATE", &format!(r#"{{"id":"{}","unavailable":false}}"#, GUILDS[0]));

    assert_eq!(rig.missed(7), None);
}

#[test]
fn without_repeats_the_guilds_come_anew() {
    let mut rig = Rig::new();
    rig.backlog.forbid_repeats(DoubtEnd::AtStart);
    rig.backlog.note_replay(at(0));
    let mut rig = handed_over(rig);

    rig.try_successor(&[LEAVE], 2);

    assert_eq!(rig.missed(7), None);
}
