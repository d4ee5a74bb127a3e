//! Asks Discord's REST API who the bot is, how many shards it needs, and how many identifies are left.
//!
//! Only the node of a new bot needs an answer. Otherwise the cluster configuration, the sessions and the gateway's URL
//! are committed, so a node resumes its shards even if the API fails. This matters because Discord's edge may refuse
//! an IP address for hours, while the gateway still works.
//!
//! The API is asked in any case, because the token of another bot must not end this bot's sessions.
//!
//! Order of calls: [`DiscordApi::learn_about_bot`] at the start, then [`DiscordApi::watch`] for as long as the node runs.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    budget::{self, LimitObservation},
    cluster_config::{self, BotApplication, ClusterConfigError, WantedConfig},
    commit::commit,
};
use crate::app::node::NodeError;
use apolo_base::config::Config;
use apolo_base::log::{info, warn};
use apolo_base::model::{SHARDS_MAX, ShardTotal, UnixMillis};
use apolo_consensus::cluster::Waiting;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{ClusterConfig, Command, GatewayLimits, State};
use apolo_discord::gateway::{DiscordRest, FatalClose, Hosts, RestError};
use apolo_shards::agent::TokenStanding;
use apolo_shards::identify::limiter::identify_time;

/// How long a restarted node waits for an answer before it resumes with what is committed.
const KNOWN_CONFIG_PATIENCE: Duration = Duration::from_millis(800);

/// The same if the number of shards or the intents are to change: long enough for one request. After that, the shards
/// resume unchanged, and the change is made when Discord answers.
const CHANGE_PATIENCE: Duration = Duration::from_secs(11);

/// The wait after a failed request. It doubles with each further failure.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// The longest wait: for a new bot, whose shards need the answer, and for others, whose shards already run.
const ASK_AGAIN_MAX: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(600));

/// Discord's REST API, as a node uses it.
#[derive(Debug)]
pub(in crate::app::node) struct DiscordApi {
    pub(super) rest: Arc<DiscordRest>,
    hosts: Hosts,
    wanted: WantedConfig,
    /// The cluster configuration that the operator wants, until it is committed.
    change: Option<ClusterConfig>,
    /// Whether Discord has answered since the node started.
    answered: bool,
    /// Whether this start may still lift the halt of a wrong token.
    may_unhalt: bool,
    /// Failed requests in a row.
    failures: u32,
    /// The last answer about identifies.
    last: Option<SeenLimit>,
    token: TokenStanding,
}

/// An answer about identifies, and when it arrived.
#[derive(Clone, Copy, Debug)]
struct SeenLimit {
    limit: LimitObservation,
    seen: Instant,
}

/// The answers of Discord's API about a bot.
#[derive(Debug)]
struct BotAnswer {
    application: BotApplication,
    url: String,
    sighting: LimitObservation,
}

/// How often a count of identifies is committed at most, if shards keep identifying in the meantime.
const COUNTS_MAX: usize = 5;

impl DiscordApi {
    pub(in crate::app::node) fn new(
        rest: DiscordRest,
        config: &Config,
        new_sessions: bool,
    ) -> Self {
        Self {
            rest: Arc::new(rest),
            hosts: Hosts::of_api(&config.discord_api),
            wanted: WantedConfig::of(config, new_sessions),
            change: None,
            answered: false,
            may_unhalt: true,
            failures: 0,
            last: None,
            token: TokenStanding::default(),
        }
    }

    /// What is known about this node's token.
    pub(in crate::app::node) fn token(&self) -> TokenStanding {
        self.token.clone()
    }

    /// Returns the gateway's URL once shards can start.
    ///
    /// If the cluster already knows its bot, this takes less than a second, or one request if the configuration is to
    /// change. For a new bot, it commits the cluster configuration, and waits for Discord for as long as necessary.
    /// Ending the process instead would only cause more requests.
    pub(super) async fn learn_about_bot(
        &mut self,
        raft: &RaftHandle,
        waiting: &watch::Sender<Option<Waiting>>,
    ) -> Result<String, NodeError> {
        waiting.send_replace(Some(Waiting::Discord { problem: None }));
        let mut states = raft.states();
        // 1. Compare the operator's settings with the committed configuration.
        loop {
            let before = state(raft);
            if let Some(fixed) = before.cluster_config() {
                // An error here needs no answer from Discord, so the shards do not wait for one.
                let free = cluster_config::is_free(&before, raft.id());
                let wanted =
                    WantedConfig { new_sessions: self.wanted.new_sessions || free, ..self.wanted };
                let current = cluster_config::without_outdated(wanted, &before);
                if (current.total, current.intents) != (wanted.total, wanted.intents) {
                    warn!(total = %fixed.total, intents = fixed.intents, "--total-shards or --intents is from before `apolo reshard`, and is ignored; update it");
                }
                self.change = cluster_config::change(fixed, &current, before.ledger().limits())?;
            }
            // 2. Ask Discord. How long to wait depends on whether the cluster knows its bot.
            let known = self.known_url(&before);
            let answer = match &known {
                Some(url) => match timeout(self.patience(), self.ask(raft)).await {
                    Ok(answer) => answer,
                    Err(_) => {
                        info!("Discord's API is slow to answer; resuming with what is known");
                        return Ok(url.clone());
                    }
                },
                None => tokio::select! {
                    // The answer of another node is enough.
                    Ok(_) = states.wait_for(|state| self.known_url(state).is_some()) => continue,
                    answer = self.ask(raft) => answer,
                },
            };
            // 3. Commit the answer. On an error: stop, resume with what is committed, or ask again.
            let settled = match answer {
                Ok(answer) => self.apply(raft, answer).await,
                Err(error) => Err(error),
            };
            let error = match settled {
                Err(error) => error,
                url => return url,
            };
            let now = state(raft);
            if known.is_none() && self.known_url(&now).is_some() {
                // Another node has committed its answer first.
                continue;
            }
            if ends_the_start(&error, &now, known.is_some()) {
                return Err(error);
            }
            if let Some(url) = known {
                warn!(%error, "Discord's API gave no usable answer; resuming with what is known");
                return Ok(url);
            }
            let pause = match &error {
                NodeError::Facts(_) => self.next_look(),
                error => self.pause_after(error, ASK_AGAIN_MAX.0),
            };
            let mut problem = error.to_string();
            if matches!(error, NodeError::Discord(RestError::Unreachable { .. }))
                && !self.rest.has_proxy()
            {
                problem += "; if Discord needs a proxy, set HTTPS_PROXY, because the bot's own is not used";
            }
            warn!(
                problem,
                seconds = pause.as_secs(),
                "no shard starts yet; Discord will be asked again"
            );
            waiting.send_replace(Some(Waiting::Discord { problem: Some(problem) }));
            let known = states.wait_for(|state| self.known_url(state).is_some());
            let _ = timeout(pause, known).await;
        }
    }

    /// Whether the node was started with `--new-sessions`.
    pub(in crate::app::node) const fn renews_sessions(&self) -> bool {
        self.wanted.new_sessions
    }

    /// Keeps the limits and the recommended number of shards up to date until `stop`. Returns early if the token
    /// belongs to another bot.
    pub(in crate::app::node) async fn watch(
        mut self,
        raft: RaftHandle,
        stop: CancellationToken,
    ) -> Option<ClusterConfigError> {
        let mut pause = if self.answered { self.next_look() } else { Duration::ZERO };
        loop {
            let answer = tokio::select! {
                () = stop.cancelled() => return None,
                answer = async { self.wait(pause, &raft).await; self.ask(&raft).await } => answer,
            };
            let applied = match answer {
                Ok(answer) => self.apply(&raft, answer).await,
                Err(error) => Err(error),
            };
            pause = match applied {
                Ok(_) => self.next_look(),
                Err(NodeError::Facts(error @ ClusterConfigError::OtherBot { .. })) => {
                    return Some(error);
                }
                Err(error) => {
                    self.begin_day(&raft).await;
                    let pause = self.pause_after(&error, ASK_AGAIN_MAX.1);
                    let pause = pause.min(self.until_day_ends().unwrap_or(pause));
                    let seconds = pause.as_secs();
                    warn!(%error, seconds, "continuing with what is known; Discord will be asked again");
                    pause
                }
            };
        }
    }

    /// Waits before the next request. Close codes 4010 and 4011 end the wait, because the recommendation is outdated then.
    async fn wait(&self, pause: Duration, raft: &RaftHandle) {
        let mut states = raft.cluster_states();
        let outgrown = async {
            states.wait_for(|state| !state.has_outgrown_shards()).await.map(drop)?;
            states.wait_for(|state| state.has_outgrown_shards()).await.map(drop)
        };
        tokio::select! {
        () = sleep(pause) => {}
        // After a failure, the pause may be one that Discord has asked for.
        Ok(()) = outgrown, if self.failures == 0 => {}
        }
    }

    /// The committed URL at which sessions can be resumed. Returns `None` if it came from an API that is no longer
    /// configured.
    fn known_url(&self, state: &State) -> Option<String> {
        let (_cluster_config, gateway) = state.cluster_config().zip(state.gateway())?;
        let url = &gateway.url;
        self.hosts.clone().with_gateway(url).ok().map(|_| url.clone())
    }

    const fn patience(&self) -> Duration {
        if self.change.is_some() { CHANGE_PATIENCE } else { KNOWN_CONFIG_PATIENCE }
    }

    async fn ask(&self, raft: &RaftHandle) -> Result<BotAnswer, NodeError> {
        let counted = budget::counted(state(raft).ledger());
        let answer = tokio::try_join!(self.rest.application(), self.rest.gateway());
        match &answer {
            Ok(_) => self.token.answered(true),
            // If the token was accepted before, it has been reset. That concerns every node, not only this one.
            Err(RestError::Unauthorized) if !self.answered => self.token.answered(false),
            Err(_) => {}
        }
        let (application, gateway) = answer?;
        // Refuses an untrusted URL now, because the next start may have nothing but the committed one.
        self.hosts.clone().with_gateway(&gateway.url)?;
        let shards = gateway.shards.clamp(1, SHARDS_MAX);
        Ok(BotAnswer {
            application: BotApplication {
                id: application.id,
                guilds: application.approximate_guild_count.unwrap_or(0),
                recommended: ShardTotal::new(shards).unwrap_or(ShardTotal::ONE),
                buckets: gateway.session_start_limit.max_concurrency,
            },
            url: gateway.url,
            sighting: LimitObservation::new(
                gateway.session_start_limit,
                UnixMillis::now(),
                counted,
            ),
        })
    }

    /// Commits an answer. Also commits the configuration of a new cluster, or the one that the operator wants instead.
    async fn apply(&mut self, raft: &RaftHandle, answer: BotAnswer) -> Result<String, NodeError> {
        let BotAnswer { application, url, sighting } = answer;
        let before = state(raft);
        let fixed = before.cluster_config();
        if let Some(fixed) = fixed {
            cluster_config::check_bot(fixed, application.id)?;
        }
        self.last = Some(SeenLimit { limit: sighting, seen: Instant::now() });
        observe(raft, &url, application.recommended, &sighting).await?;
        self.lift_halt_of_token(raft).await?;
        let Some(fixed) = fixed else {
            let cluster_config = cluster_config::first(&application, &self.wanted)?;
            check_identify_budget(raft, cluster_config)?;
            commit(raft, Command::FixClusterConfig(cluster_config)).await?;
            return Ok(self.done(url));
        };
        if let Some(cluster_config) = self.change.filter(|cluster_config| *cluster_config != fixed)
        {
            cluster_config::check_total(cluster_config.total, &application)?;
            if !cluster_config::is_free(&before, raft.id()) {
                check_identify_budget(raft, cluster_config)?;
            }
            commit(raft, Command::Reshard { from: fixed.total, cluster_config }).await?;
            return Ok(self.done(url));
        }
        if !self.answered {
            let state = state(raft);
            let needed =
                state.shards().values().filter(|record| record.session().is_none()).count();
            let needed = u32::try_from(needed).unwrap_or(u32::MAX);
            if let Err(error) = check_budget(&state, needed) {
                // Not an error: shards with a session need no identify, and each of the others waits for its own.
                warn!(%error, "shards without a session wait for identifies");
            }
        }
        recommend(fixed.total, &application);
        Ok(self.done(url))
    }

    /// Call this when Discord has accepted the token as this bot's. Only the first answer counts, so a gateway that still
    /// refuses the token costs one attempt for each start.
    async fn lift_halt_of_token(&mut self, raft: &RaftHandle) -> Result<(), NodeError> {
        if self.may_unhalt && is_token_halted(&state(raft)) {
            info!("Discord accepts this node's token, so identifies are no longer halted");
            commit(raft, Command::Unhalt).await?;
        }
        self.may_unhalt = false;
        Ok(())
    }

    fn done(&mut self, url: String) -> String {
        self.change = None;
        self.answered = true;
        self.failures = 0;
        url
    }

    /// How long to wait after an error.
    fn pause_after(&mut self, error: &NodeError, most: Duration) -> Duration {
        let doubled = ASK_AGAIN.saturating_mul(1 << self.failures.min(16));
        self.failures = self.failures.saturating_add(1);
        match error {
            NodeError::Discord(RestError::RateLimited(wait)) => doubled.min(most).max(*wait),
            _ => doubled.min(most),
        }
    }

    /// How long to wait after an answer.
    fn next_look(&self) -> Duration {
        self.last.map_or(budget::LOOK_EVERY, |last| last.limit.look_after())
    }

    /// Starts a new period of the identify limit at the time that Discord had announced, because it does not answer
    /// now.
    async fn begin_day(&mut self, raft: &RaftHandle) {
        let now = state(raft);
        let next = self.last.and_then(|SeenLimit { limit, seen }| {
            limit.next_day(seen.elapsed(), UnixMillis::now(), now.ledger())
        });
        let (Some(next), Some(gateway)) = (next, now.gateway()) else { return };
        info!("the daily limit of identifies has reset, as Discord had announced");
        match observe(raft, &gateway.url, gateway.recommended, &next).await {
            Ok(()) => self.last = Some(SeenLimit { limit: next, seen: Instant::now() }),
            Err(error) => {
                warn!(%error, "could not confirm that the reset of the daily limit is committed")
            }
        }
    }

    fn until_day_ends(&self) -> Option<Duration> {
        let SeenLimit { limit, seen } = self.last?;
        limit.over_after()?.checked_sub(seen.elapsed()).filter(|left| !left.is_zero())
    }
}

/// Commits what Discord said about the limit on identifies.
async fn observe(
    raft: &RaftHandle,
    url: &str,
    recommended: ShardTotal,
    sighting: &LimitObservation,
) -> Result<(), NodeError> {
    let replaces = sighting.replaces(state(raft).ledger());
    for _ in 0..COUNTS_MAX {
        let granted = state(raft).ledger().granted();
        let limits = sighting.limits(replaces, granted);
        let gateway = GatewayLimits { url: url.to_owned(), recommended, limits };
        commit(raft, Command::ObserveGateway(gateway)).await?;
        if replaces.is_none() || state(raft).ledger().granted() == granted {
            break;
        }
        // Identifies were granted in the meantime, and the replaced count included them. So the new count is committed
        // again without them.
    }
    Ok(())
}

/// Whether an error keeps the node from starting. If the cluster already knows its bot, only errors that an operator
/// has to correct do.
fn ends_the_start(error: &NodeError, state: &State, knows_its_bot: bool) -> bool {
    match error {
        NodeError::Discord(RestError::Unauthorized) => {
            // If there are sessions, a RESUME shows whether the gateway refuses the token too.
            let may_resume = state.shards().values().any(|shard| shard.session().is_some());
            !may_resume || is_token_halted(state)
        }
        NodeError::Facts(ClusterConfigError::Unaffordable { .. }) => knows_its_bot,
        NodeError::Discord(error) => !knows_its_bot && !error.is_retryable(),
        NodeError::Gateway(_) => !knows_its_bot,
        NodeError::Propose(error) => !error.is_retryable(),
        _ => true,
    }
}

fn is_token_halted(state: &State) -> bool {
    state.ledger().halted().is_some_and(|halt| FatalClose(halt.code) == FatalClose(4004))
}

/// Returns an error if there are not enough identifies today for all shards of this configuration.
fn check_identify_budget(
    raft: &RaftHandle,
    cluster_config: ClusterConfig,
) -> Result<(), ClusterConfigError> {
    let state = state(raft);
    let identifies = cluster_config.total.get();
    check_budget(&state, identifies)?;
    let buckets = state.ledger().limits().map_or(1, |limits| limits.max_concurrency);
    let seconds = identify_time(identifies, buckets).as_secs();
    info!(%cluster_config, identifies, seconds, "setting the cluster configuration");
    Ok(())
}

fn check_budget(state: &State, needed: u32) -> Result<(), ClusterConfigError> {
    let ledger = state.ledger();
    let Some(limits) = ledger.limits() else { return Ok(()) };
    cluster_config::check_budget(needed, limits, ledger.reserve(), UnixMillis::now())
}

fn state(raft: &RaftHandle) -> Arc<State> {
    Arc::clone(&raft.states().borrow())
}

/// Logs that Discord recommends another number of shards. `node/admin/reshard` warns if that needs an operator.
fn recommend(total: ShardTotal, application: &BotApplication) {
    let recommended = application.recommended;
    metrics::gauge!("apolo_shards_recommended").set(f64::from(recommended.get()));
    if let Err(error) = cluster_config::check_total(total, application) {
        warn!(%error, "Discord would refuse new sessions; change their number with `apolo reshard`");
    } else if recommended > total {
        info!(
            %total, %recommended,
            "Discord recommends more shards; `apolo reshard N` changes their number while the bot runs"
        );
    }
}
