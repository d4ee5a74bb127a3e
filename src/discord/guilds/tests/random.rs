//! Tests random events against the model. Events are repeated and have gaps, and the file is folded, rewritten and cut
//! off at any byte.

use std::{fs, path::PathBuf};

use proptest::prelude::*;
use serde_json::Value;
use tempfile::TempDir;

use super::{
    model::{GUILDS, Model, dispatch, ready},
    payload,
};
use crate::guilds::{change::table::effect, shard::ShardCopy};
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId};

#[derive(Clone, Debug)]
enum Step {
    Dispatch([u8; 4]),
    /// So many changes of one guild that they are folded.
    Burst([u8; 4]),
    /// An event that changes no guild, or a sequence number that Discord skips.
    Pass {
        comes: bool,
    },
    /// The cluster commits this part of the uncommitted events.
    Commit(u8),
    Tidy,
    Rewrite,
    /// The process is killed, and the last bytes of the file are lost.
    Restart {
        lost: u8,
    },
    /// A new session, whose READY lists some guilds.
    Session(u8),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        20 => any::<[u8; 4]>().prop_map(Step::Dispatch),
        1 => any::<[u8; 4]>().prop_map(Step::Burst),
        2 => any::<bool>().prop_map(|comes| Step::Pass { comes }),
        3 => any::<u8>().prop_map(Step::Commit),
        2 => Just(Step::Tidy),
        1 => Just(Step::Rewrite),
        1 => prop_oneof![Just(0), any::<u8>()].prop_map(|lost| Step::Restart { lost }),
        1 => any::<u8>().prop_map(Step::Session),
    ]
}

/// A shard as Discord, the copy and the model see it.
struct Shard {
    _folder: TempDir,
    path: PathBuf,
    copy: ShardCopy,
    session: SessionId,
    model: Model,
    /// The session's events, and the guilds before each of them.
    sent: Vec<(u64, &'static str, String, Model)>,
    sequence: u64,
    /// The last event that arrived.
    taken: u64,
    committed: u64,
}

impl Shard {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("0");
        let copy = ShardCopy::open(&path, ShardId(0)).unwrap();
        let mut shard = Self {
            _folder: folder,
            path,
            copy,
            session: SessionId(String::new()),
            model: Model::default(),
            sent: Vec::new(),
            sequence: 0,
            taken: 0,
            committed: 0,
        };
        shard.begin_session(0b1111);
        shard
    }

    fn begin_session(&mut self, guilds: u8) {
        self.session.0.push('s');
        self.sequence = 0;
        self.taken = 0;
        self.committed = 0;
        self.sent.clear();
        self.copy.begin(Some(&self.session), Sequence(0)).unwrap();
        self.dispatch("READY", &ready(guilds));
    }

    fn dispatch(&mut self, name: &'static str, data: &Value) {
        self.sequence += 1;
        self.taken = self.sequence;
        let payload = payload(name, self.sequence, data);
        self.copy.take(effect(name), Sequence(self.sequence), &payload).unwrap();
        self.sent.push((self.sequence, name, payload, self.model.clone()));
        self.model.take(name, data);
    }

    /// Discord repeats all events above the checkpoint.
    fn replay(&mut self) {
        for (sequence, name, payload, _) in &self.sent {
            if *sequence > self.committed {
                self.copy.take(effect(name), Sequence(*sequence), payload).unwrap();
            }
        }
        self.copy.pass(Sequence(self.taken));
    }

    fn restart(&mut self, lost: u8) {
        self.copy.flush().unwrap();
        let file = fs::OpenOptions::new().write(true).open(&self.path).unwrap();
        let length = file.metadata().unwrap().len();
        file.set_len(length.saturating_sub(lost.into())).unwrap();
        self.copy = ShardCopy::open(&self.path, ShardId(0)).unwrap();
        let fits = self.copy.fits(Some(&self.session), Sequence(self.committed));
        assert!(fits || lost > 0, "what was written is there");
        if fits {
            self.copy.commit(Sequence(self.committed));
            return self.replay();
        }
        // The old guilds are shown until a new session sends all of them.
        self.copy.begin(Some(&self.session), Sequence(self.committed)).unwrap();
        for guild in GUILDS {
            self.copy.guild(GuildId(guild), Sequence(u64::MAX)).unwrap();
        }
        self.begin_session(0b1111);
        for guild in 0..4 {
            let (name, data) = dispatch([0, guild, 0, 0]);
            self.dispatch(name, &data);
        }
        self.step(&Step::Commit(u8::MAX));
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Dispatch(numbers) => {
                let (name, data) = dispatch(numbers);
                if self.model.may_come(&data) {
                    self.dispatch(name, &data);
                }
            }
            Step::Burst([kind, guild, one, seed]) => {
                for nth in 0..24 {
                    let kind = 4 + kind.wrapping_add(nth) % 16;
                    self.step(&Step::Dispatch([kind, guild, one ^ nth, seed ^ nth]));
                }
            }
            Step::Pass { comes } => {
                self.sequence += 1;
                if comes {
                    self.taken = self.sequence;
                    self.copy.pass(Sequence(self.taken));
                }
            }
            Step::Commit(part) => {
                self.committed += (self.taken - self.committed) * u64::from(part) / 255;
                self.copy.commit(Sequence(self.committed));
            }
            Step::Tidy => {
                self.copy.flush().unwrap();
                while self.copy.fold_some().unwrap() {}
            }
            Step::Rewrite => self.copy.rewrite().unwrap(),
            Step::Restart { lost } => self.restart(lost),
            Step::Session(guilds) => self.begin_session(guilds),
        }
    }

    /// Checks that each guild is shown correctly, as it was before each event that a bot may still get, and as it is
    /// now.
    fn check(&mut self) {
        let open = self.sent.iter().filter(|(sequence, ..)| *sequence > self.committed);
        let mut moments: Vec<_> = open.map(|(sequence, .., before)| (*sequence, before)).collect();
        moments.push((u64::MAX, &self.model));
        for (before, model) in moments {
            for guild in GUILDS {
                let shown = self.copy.guild(GuildId(guild), Sequence(before)).unwrap();
                let shown = shown.map(|text| serde_json::from_str::<Value>(&text).unwrap());
                assert_eq!(shown, model.shown(guild), "guild {guild} before {before}");
            }
            let ids = self.copy.ids(Sequence(before)).into_iter().map(|guild| guild.0);
            assert!(ids.eq(model.guilds.keys().copied()), "guilds before {before}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn each_guild_is_shown_as_it_was_before_each_open_dispatch(
        steps in prop::collection::vec(step(), 1..100)
    ) {
        let mut shard = Shard::new();
        for (nth, step) in steps.iter().enumerate() {
            shard.step(step);
            if nth % 8 == 0 || matches!(step, Step::Restart { .. } | Step::Rewrite) {
                shard.check();
            }
        }
        shard.replay();
        shard.check();
    }
}

#[test]
fn a_file_stays_small_however_often_its_guilds_change() {
    let mut shard = Shard::new();
    let (name, guild) = dispatch([0, 1, 0, 0]);
    shard.dispatch(name, &guild);

    for change in 0..20_000_u32 {
        let (name, data) = dispatch([4, 1, 0, change as u8]);
        shard.dispatch(name, &data);
        if change % 64 == 0 {
            shard.step(&Step::Commit(u8::MAX));
            shard.step(&Step::Tidy);
            if shard.copy.is_obsolete(true) {
                shard.step(&Step::Rewrite);
            }
        }
        assert!(shard.copy.bytes() < 200_000);
        shard.sent.clear();
    }

    shard.check();
}
