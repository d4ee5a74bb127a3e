//! `apolo doctor --live`: tries what apolo assumes about Discord, and Discord does not document.
//!
//! It compares the events of two sessions (`comparison.rs`). Then three sessions try RESUMEs (`resumes.rs`) and a full
//! buffer (`buffer.rs`) side by side. A session that a trial loses is replaced, but a refused IDENTIFY is never repeated.
//! It sends only IDENTIFY, RESUME, heartbeats, and requests for the bot's own member. The report (`report.rs`) has counts
//! and types of events, but no token, id or content. What is meant only for the user goes to stderr.

mod buffer;
mod comparison;
mod replay;
mod report;
mod resumes;
mod session;

use std::{
    io::{self, Write as _},
    time::Duration,
};

use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

pub(super) use self::report::report;
use self::session::{EventSource, TestBot, TrialSession};
use super::{CheckVerdict, Finding, discord};
use crate::app::cli::{CommandFailure, reshard::confirm};
use apolo_base::config::Config;
use apolo_base::model::{GuildId, ShardId, ShardTotal, escaped, shard_for_guild};

/// The identifies of a run in which no trial loses its session too early, and of one in which all do.
const IDENTIFIES: (u32, u32) = (3, 8);

/// Discord resets the token of a bot that exceeds its identifies, so the trial keeps well away from the last one.
const IDENTIFIES_LEFT_MIN: u32 = 16;

/// Discord allows a bucket one identify in 5 s. This counts from READY.
const BETWEEN_IDENTIFIES: Duration = Duration::from_millis(5_200);

/// How much later than one session the other may get an event.
const LAG_MAX: Duration = Duration::from_secs(2);

/// The flags of `--live`.
pub(super) struct LiveOptions<'a> {
    pub(super) watch: Duration,
    pub(super) resume_proxy: Option<&'a str>,
    pub(super) is_confirmed: bool,
}

/// Begins the sessions of a run, one at a time.
struct Logins<'a> {
    bot: &'a TestBot<'a>,
    total: ShardTotal,
    /// When the next IDENTIFY may be sent, or why one has failed.
    next: Mutex<Result<Instant, String>>,
}

/// Trials that follow each other on one session.
struct TrialSeries<'a> {
    logins: &'a Logins<'a>,
    source: EventSource,
    session: Option<TrialSession<'a>>,
}

pub(super) async fn checks(
    config: &Config,
    no_token: Option<String>,
    options: LiveOptions<'_>,
) -> Result<Vec<Finding>, CommandFailure> {
    let (token, rest) = match discord::client(config, no_token) {
        Ok(client) => client,
        Err(finding) => return Ok(vec![finding]),
    };
    let (application, info) = match tokio::try_join!(rest.application(), rest.gateway()) {
        Ok(answers) => answers,
        Err(error) => return Ok(vec![discord::no_answer(config, "token", &error)]),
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
        "This logs in as {}, and spends {} to {} of the {left} identifies that are left today.\n\
         It takes four minutes, and sends no message. Use a test bot with one guild that runs nowhere else.",
        escaped(&application.name),
        IDENTIFIES.0,
        IDENTIFIES.1
    ));
    if !options.is_confirmed {
        confirm()?;
    }
    let bot = TestBot { token, hosts: discord::hosts(config, &info.url), url: &info.url };
    let found = Box::pin(trial(&bot, info.shards, &options)).await;
    let mut findings = vec![hello];
    findings.extend(found.unwrap_or_else(|cause| vec![unfinished("sessions", &cause)]));
    Ok(findings)
}

/// The second session has twice as many shards, as in a resharding, and shares a guild with the first.
async fn trial(
    bot: &TestBot<'_>,
    shards: u32,
    options: &LiveOptions<'_>,
) -> Result<Vec<Finding>, String> {
    let total = |shards| ShardTotal::new(shards).map_err(|error| error.to_string());
    let doubled = total(shards.saturating_mul(2))?;
    let total = total(shards)?;
    let logins = Logins { bot, total, next: Mutex::new(Ok(Instant::now())) };
    let mut all = [(); 3].map(|()| TrialSeries {
        logins: &logins,
        source: EventSource::Requests,
        session: None,
    });
    let found = async {
        let [first, second, _] = &mut all;
        let first = first.session().await?;
        let Some(&guild) = first.guilds.first() else {
            let fix = "invite the test bot to a guild";
            return Ok(vec![Finding::failure("sessions", "the bot is in no guild", fix)]);
        };
        first.listen_until(Instant::now() + BETWEEN_IDENTIFIES).await?;
        let second = second.session.insert(logins.identify(shard_for_guild(guild, doubled), doubled).await?);
        let events = compare_events(first, second, guild, options.watch).await?;
        let replays_answers = match resumes::replays_answers(first).await {
            Ok(replays_answers) => replays_answers,
            Err(cause) => return Ok(vec![unfinished("replay", &cause), events]),
        };
        if replays_answers {
            tell("That is enough. Leave the guild quiet for the other trials.");
        } else {
            tell("Discord does not replay the answers to requests. Please add or remove a reaction each second until the report comes.");
            all.iter_mut().for_each(|session| session.source = EventSource::User(options.watch));
        }
        let mut found = Box::pin(try_resumes(&mut all, options.resume_proxy)).await;
        found.push(events);
        Ok(found)
    }
    .await;
    for series in &mut all {
        series.end().await;
    }
    found
}

async fn compare_events(
    first: &mut TrialSession<'_>,
    second: &mut TrialSession<'_>,
    guild: GuildId,
    watch: Duration,
) -> Result<Finding, String> {
    let span = humantime::format_duration(watch);
    tell(&format!("For the next {span}, write messages and add reactions in the guild {guild}."));
    let from = Instant::now() + LAG_MAX;
    let watched = from..from + watch;
    let end = from + watch + LAG_MAX;
    tokio::try_join!(first.listen_until(end), second.listen_until(end))?;
    Ok(comparison::compare([&first.events, &second.events], &second.guilds, &watched))
}

/// Each series ends with the trial that is most likely to lose its session.
async fn try_resumes(
    [first, second, third]: &mut [TrialSeries<'_>; 3],
    proxy: Option<&str>,
) -> Vec<Finding> {
    let ([replay, heartbeat], [takeover, away, address, resume], buffer) = tokio::join!(
        async {
            let replay = first.run("replay", resumes::at_named_event).await;
            let found = [replay, first.run("trim", resumes::behind_heartbeat).await];
            first.end().await;
            found
        },
        async {
            let found = [
                second.run("takeover", resumes::beside_open_socket).await,
                second.run("away", resumes::after_absence).await,
                second
                    .run("address", async |session| {
                        resumes::from_other_address(session, proxy).await
                    })
                    .await,
                second.run("trim", resumes::behind_resume).await,
            ];
            second.end().await;
            found
        },
        async {
            let found = third.run("buffer", buffer::overflow).await;
            third.end().await;
            found
        },
    );
    vec![replay, heartbeat, resume, buffer, away, address, takeover]
}

impl<'a> Logins<'a> {
    async fn identify(
        &self,
        shard: ShardId,
        total: ShardTotal,
    ) -> Result<TrialSession<'a>, String> {
        let mut next = self.next.lock().await;
        sleep_until(next.clone()?).await;
        let session = TrialSession::identify(self.bot, shard, total).await.map_err(String::from);
        *next = session.as_ref().map(|_| Instant::now() + BETWEEN_IDENTIFIES).map_err(Clone::clone);
        session
    }
}

impl<'a> TrialSeries<'a> {
    /// Runs a trial. If it does not finish, the next one gets a new session.
    async fn run(
        &mut self,
        check: &'static str,
        trial: impl AsyncFnOnce(&mut TrialSession<'a>) -> Result<Finding, String>,
    ) -> Finding {
        let found = async {
            let session = self.session().await?;
            let found = Box::pin(trial(session)).await;
            session.is_lost |= found.is_err();
            found
        };
        found.await.unwrap_or_else(|cause| unfinished(check, &cause))
    }

    /// The session of the last trial, or a new one if that is lost.
    async fn session(&mut self) -> Result<&mut TrialSession<'a>, String> {
        if self.session.as_ref().is_some_and(|session| session.is_lost) {
            self.end().await;
        }
        let mut session = match self.session.take() {
            Some(session) => session,
            None => Box::pin(self.logins.identify(ShardId(0), self.logins.total)).await?,
        };
        session.source = self.source;
        Ok(self.session.insert(session))
    }

    async fn end(&mut self) {
        if let Some(mut session) = self.session.take() {
            session.end().await;
        }
    }
}

/// A trial that has neither confirmed nor refuted its assumption.
fn unfinished(check: &'static str, cause: &str) -> Finding {
    let detail = format!("the trial did not finish: {cause}");
    Finding { is_unfinished: true, ..Finding::failure(check, detail, "run it again") }
}

fn tell(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}
