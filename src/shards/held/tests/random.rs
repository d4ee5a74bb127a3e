//! Mixes a bot's calls with failures of any request to Discord, and with a lost record.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::held::translate::id_of;

const SEEDS: u64 = 1_500;

/// A mistake that the test must notice.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Mistake {
    /// Without a record, an edit goes to Discord with the real token.
    ForwardsWithoutRecord,
    /// A public placeholder always counts as empty.
    TrustsThePlaceholder,
}

/// What the bot knows about its first answer, from the statuses that it has got.
#[derive(Clone, Copy, Debug)]
struct FirstAnswer {
    is_private: bool,
    is_loading: bool,
    id: u64,
}

struct Trial {
    bot: LateBot,
    random: StdRng,
    mistake: Option<Mistake>,
    first: Option<FirstAnswer>,
    has_record: bool,
    /// The texts that no other user would see without apolo.
    secrets: Vec<Value>,
}

impl Trial {
    async fn step(&mut self, text: String) {
        let is_flagged = self.random.random_bool(0.5);
        let flags = if is_flagged { 64 } else { 0 };
        let mut data = json!({ "content": text, "flags": flags });
        if self.random.random_bool(0.15) {
            data["poll"] = json!({});
        }
        let loading = self.first.filter(|first| first.is_loading);
        let (line, is_secret) = match self.random.random_range(0..12_u8) {
            0..3 => return self.call_back(data, is_flagged).await,
            3..6 => (EDIT, self.first.is_none_or(|first| first.is_private)),
            // The first follow-up after a deferral is as private as that.
            6..9 => match loading {
                Some(it) => (FOLLOW_UP, it.is_private || is_flagged && self.is_filled(it.id)),
                None => (FOLLOW_UP, is_flagged || self.first.is_none()),
            },
            9 => (DELETE, true),
            10 => {
                // The bot edits a public placeholder with its own token, which no record shows.
                let public = loading.filter(|first| !first.is_private).map_or(0, |first| first.id);
                self.bot.discord.world().edit(public, &json!({ "content": text }));
                return sleep(Duration::from_secs(6)).await;
            }
            _ => {
                self.bot.held.0.records.lock().unwrap().clear();
                self.has_record = false;
                return;
            }
        };
        if is_secret {
            self.secrets.push(data["content"].clone());
        }
        if self.send(line, &data).await.is_some() {
            self.first.iter_mut().for_each(|first| first.is_loading = false);
        }
    }

    async fn call_back(&mut self, data: Value, is_flagged: bool) {
        let kind: u64 = [4, 5, 5, 6, 7, 9][self.random.random_range(0..6_usize)];
        let is_public = self.first.is_none() && (kind == 7 || kind == 4 && !is_flagged);
        if !is_public {
            self.secrets.push(data["content"].clone());
        }
        if let Some(answer) = self.send(CALLBACK, &json!({ "type": kind, "data": data })).await {
            assert!(self.first.is_none(), "a second callback has succeeded");
            let is_private = kind == 9 || kind < 6 && is_flagged;
            let id = id_of(&answer["resource"]["message"]).unwrap_or(0);
            self.first = Some(FirstAnswer { is_private, is_loading: kind == 5, id });
        }
    }

    /// Returns the body of a successful answer.
    async fn send(&mut self, line: &str, json: &Value) -> Option<Value> {
        let all = [
            Fault::Refused(400),
            Fault::Refused(429),
            Fault::Refused(500),
            Fault::Shared(6),
            Fault::Lost,
            Fault::Lost,
        ];
        let mut fault =
            || all.get(self.random.random_range(0..15_usize)).copied().unwrap_or(Fault::None);
        let faults = [fault(), fault(), fault()];
        self.bot.discord.world().faults = faults.into();
        let forwards = self.mistake == Some(Mistake::ForwardsWithoutRecord) && !self.has_record;
        let answer = if forwards && line == EDIT {
            let request = self.bot.request(&line.replace("TOKEN", "real-7"), json);
            self.bot.discord.clone().serve(request).await
        } else {
            self.bot.send(self.bot.request(line, json)).await
        };
        answer
            .status()
            .is_success()
            .then(|| serde_json::from_slice(answer.body()).unwrap_or_default())
    }

    fn is_filled(&self, placeholder: u64) -> bool {
        let thinking = "The bot is thinking…";
        self.bot
            .discord
            .world()
            .messages
            .get(&placeholder)
            .is_none_or(|message| message["content"] != thinking)
    }
}

/// The first seed with which a private text becomes public.
async fn first_leak(mistake: Option<Mistake>) -> Option<u64> {
    for seed in 0..SEEDS {
        let bot = LateBot::new(if seed.is_multiple_of(2) { COMMAND } else { BUTTON }).await;
        bot.discord.world().hides_edits = mistake == Some(Mistake::TrustsThePlaceholder);
        let random = StdRng::seed_from_u64(seed);
        let secrets = Vec::new();
        let mut trial = Trial { bot, random, mistake, first: None, has_record: true, secrets };
        for step in 0..8 {
            trial.step(format!("text {step}")).await;
        }
        let published = trial.bot.discord.world().published.clone();
        if published.iter().any(|text| trial.secrets.contains(text)) {
            return Some(seed);
        }
    }
    None
}

#[tokio::test(start_paused = true)]
async fn no_private_text_becomes_public_whatever_fails() {
    assert_eq!(first_leak(None).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_search_for_a_leak_finds_those_of_wrong_translations() {
    for mistake in [Mistake::ForwardsWithoutRecord, Mistake::TrustsThePlaceholder] {
        assert!(first_leak(Some(mistake)).await.is_some(), "{mistake:?}");
    }
}
