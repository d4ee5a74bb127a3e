//! `apolo doctor --live`: tries what apolo assumes about Discord, and Discord does not document.
//!
//! It opens two sessions, compares their events (`comparison.rs`), tries a RESUME on each (`resumes.rs`), and ends them.
//! It sends only IDENTIFY, RESUME and heartbeats, and never repeats an IDENTIFY. The report has counts and types of
//! events, but no token, id or content. What is meant only for the user goes to stderr.

mod comparison;
mod resumes;
mod session;

use std::{
    io::{self, Write as _},
    time::Duration,
};

use tokio::time::Instant;

use self::session::{TestBot, TrialSession};
use super::{CheckVerdict, Finding, discord};
use crate::app::cli::{CommandFailure, reshard::confirm};
use crate::base::config::Config;
use crate::base::model::{GuildId, ShardId, ShardTotal, escaped, shard_for_guild};

/// One for each session.
const IDENTIFIES: u32 = 2;

/// Discord resets the token of a bot that exceeds its identifies, so the trial keeps well away from the last one.
const IDENTIFIES_LEFT_MIN: u32 = 10;

/// Discord allows a bucket one identify in 5 s. This counts from READY.
const BETWEEN_IDENTIFIES: Duration = Duration::from_millis(5_200);

/// How much later than one session the other may get an event.
const LAG_MAX: Duration = Duration::from_secs(2);

pub(super) async fn checks(
    config: &Config,
    no_token: Option<String>,
    watch: Duration,
    is_confirmed: bool,
) -> Result<Vec<Finding>, CommandFailure> {
    let (token, rest) = match discord::client(config, no_token) {
        Ok(client) => client,
        Err(finding) => return Ok(vec![finding]),
    };
    let (application, info) = match tokio::try_join!(rest.application(), rest.gateway()) {
        Ok(answers) => answers,
        Err(error) => return Ok(vec![discord::no_answer("token", &error)]),
    };
    let left = info.session_start_limit.remaining;
    if left < IDENTIFIES_LEFT_MIN {
        let detail = format!("only {left} left today, and the trial wants {IDENTIFIES_LEFT_MIN}");
        return Ok(vec![Finding::failure("identifies", detail, "wait, or use another test bot")]);
    }
    let hello = discord::hello(config, &info.url, token).await;
    if hello.verdict == CheckVerdict::Failure {
        return Ok(vec![hello]);
    }
    tell(&format!(
        "This logs in as {}, and spends {IDENTIFIES} of the {left} identifies that are left today.\n\
         It sends no message. Use a test bot that runs nowhere else.",
        escaped(&application.name)
    ));
    if !is_confirmed {
        confirm()?;
    }
    let bot = TestBot { token, hosts: discord::hosts(config, &info.url), url: &info.url };
    let found = Box::pin(trial(&bot, info.shards, watch)).await;
    let mut findings = vec![hello];
    findings.extend(found.unwrap_or_else(|cause| vec![unfinished("sessions", &cause)]));
    Ok(findings)
}

/// The second session has twice as many shards, as in a resharding, and shares a guild with the first.
async fn trial(bot: &TestBot<'_>, shards: u32, watch: Duration) -> Result<Vec<Finding>, String> {
    let total = |shards| ShardTotal::new(shards).map_err(|error| error.to_string());
    let (total, doubled) = (total(shards)?, total(shards.saturating_mul(2))?);
    let mut first = TrialSession::identify(bot, ShardId(0), total).await?;
    let found = async {
        let Some(&guild) = first.guilds.first() else {
            let fix = "invite the test bot to a guild";
            return Ok(vec![Finding::failure("sessions", "the bot is in no guild", fix)]);
        };
        first.listen_until(Instant::now() + BETWEEN_IDENTIFIES).await?;
        let shard = shard_for_guild(guild, doubled);
        let mut second = TrialSession::identify(bot, shard, doubled).await?;
        let found = try_both(&mut first, &mut second, guild, watch).await;
        second.end().await;
        found
    }
    .await;
    first.end().await;
    found
}

async fn try_both(
    first: &mut TrialSession<'_>,
    second: &mut TrialSession<'_>,
    guild: GuildId,
    watch: Duration,
) -> Result<Vec<Finding>, String> {
    let span = humantime::format_duration(watch);
    tell(&format!("For the next {span}, write messages and add reactions in the guild {guild}."));
    let from = Instant::now() + LAG_MAX;
    let (watched, end) = (from..from + watch, from + watch + LAG_MAX);
    tokio::try_join!(first.listen_until(end), second.listen_until(end))?;
    let events = comparison::compare([&first.events, &second.events], &second.guilds, &watched);
    let (replay, takeover) =
        tokio::join!(resumes::behind_heartbeat(first), resumes::beside_open_socket(second));
    Ok(vec![
        replay.unwrap_or_else(|cause| unfinished("replay", &cause)),
        takeover.unwrap_or_else(|cause| unfinished("takeover", &cause)),
        events,
    ])
}

/// A trial that has neither confirmed nor refuted its assumption.
fn unfinished(check: &'static str, cause: &str) -> Finding {
    Finding::failure(check, format!("the trial did not finish: {cause}"), "run it again")
}

fn tell(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}
