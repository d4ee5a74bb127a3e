//! Decides with which number of shards and intents a cluster runs, and whether there are enough identifies for them.
//! Pure.

use thiserror::Error;

use apolo_base::config::{Config, Intents, SettingKey};
use apolo_base::model::{
    ApplicationId, NodeId, ShardTotal, UnixMillis, recommended_total, shard_multiple,
};
use apolo_consensus::state::{ClusterConfig, IdentifyLimits, State};
use apolo_shards::identify::limiter::identify_time;

/// What the operator has configured.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct WantedConfig {
    /// `--total-shards`.
    pub(crate) total: Option<ShardTotal>,
    /// `USERS_PER_SHARD`.
    pub(super) guilds_per_shard: u64,
    /// `--intents`.
    pub(crate) intents: u64,
    /// Whether committed intents stay as they are, because they came from the bot.
    pub(super) keeps_intents: bool,
    /// Whether `--intents` is set.
    pub(super) names_intents: bool,
    /// `--new-sessions`: the operator confirms a change and its cost.
    pub(crate) new_sessions: bool,
}

impl WantedConfig {
    pub(in crate::app::node) fn of(config: &Config, new_sessions: bool) -> Self {
        Self {
            total: config.total_shards,
            guilds_per_shard: config.guilds_per_shard,
            intents: config.intents.bits(),
            keeps_intents: config.takes_bots_intents,
            names_intents: config.is_set(SettingKey::Intents),
            new_sessions,
        }
    }
}

/// What Discord's API says about the token's application.
#[derive(Clone, Copy, Debug)]
pub(super) struct BotApplication {
    pub(crate) id: ApplicationId,
    /// `approximate_guild_count`.
    pub(crate) guilds: u64,
    /// The number of shards that Discord recommends.
    pub(super) recommended: ShardTotal,
    /// `max_concurrency`.
    pub(super) buckets: u32,
}

impl BotApplication {
    /// The number of shards must be a multiple of this.
    pub(super) const fn multiple(&self) -> u32 {
        shard_multiple(self.guilds, self.recommended, self.buckets)
    }
}

/// Why the cluster configuration keeps a node from starting.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum ClusterConfigError {
    /// The token belongs to another bot.
    #[error(
        "the data directory belongs to application {fixed}, but the token belongs to application {seen}: use the token of application {fixed}, or another --data-dir"
    )]
    OtherBot {
        /// The application whose sessions are in the data directory.
        fixed: ApplicationId,
        /// The application that the token belongs to.
        seen: ApplicationId,
    },
    /// A setting differs from the cluster configuration.
    #[error(
        "{what}, but this cluster is set to {fixed}; a change ends every session and uses {cost} of the {remaining} identifies left today, over about {seconds} s: undo the setting and run `apolo reshard`, which ends none, or confirm the change with --new-sessions"
    )]
    Differs {
        /// The setting and what it asks for.
        what: String,
        /// What is committed.
        fixed: String,
        /// The number of identifies that the change would use.
        cost: u32,
        /// Identifies left.
        remaining: u32,
        /// How long these identifies would take.
        seconds: u64,
    },
    /// Discord would refuse the number of shards.
    #[error(
        "{total} shards are not a multiple of {multiple}, which Discord requires for this bot: it would close every shard with 4010; set --total-shards to {next}, or to another multiple"
    )]
    NoMultiple {
        /// The configured number of shards.
        total: ShardTotal,
        /// What it must be a multiple of.
        multiple: u32,
        /// The next higher multiple.
        next: u32,
    },
    /// There are not enough identifies left today.
    #[error(
        "starting {needed} shards takes {needed} identifies, but only {remaining} of today's {total} are left, and {reserve} of these are kept for shards that lose their session; the limit resets in {hours} h {minutes} min. If it were exceeded, Discord would end every session and reset the token"
    )]
    Unaffordable {
        /// Shards without a session.
        needed: u32,
        /// Identifies allowed in a day.
        total: u32,
        /// Identifies left.
        remaining: u32,
        /// Identifies reserved for shards that lose their session.
        reserve: u32,
        /// Time until the limit resets: hours…
        hours: u64,
        /// …and minutes.
        minutes: u64,
    },
}

/// The configuration of a new cluster.
pub(super) fn first(
    application: &BotApplication,
    wanted: &WantedConfig,
) -> Result<ClusterConfig, ClusterConfigError> {
    let total = match wanted.total {
        Some(total) => total,
        None => {
            let BotApplication { guilds, recommended, .. } = *application;
            let total = recommended_total(guilds, wanted.guilds_per_shard, recommended);
            let rounded = total.get().next_multiple_of(application.multiple());
            ShardTotal::new(rounded).unwrap_or(total)
        }
    };
    check_total(total, application)?;
    Ok(ClusterConfig { application: application.id, total, intents: wanted.intents })
}

/// Refuses a number of shards with which Discord would close every connection.
pub(super) fn check_total(
    total: ShardTotal,
    application: &BotApplication,
) -> Result<(), ClusterConfigError> {
    let multiple = application.multiple();
    if total.get().is_multiple_of(multiple) {
        return Ok(());
    }
    Err(ClusterConfigError::NoMultiple {
        total,
        multiple,
        next: total.get().next_multiple_of(multiple),
    })
}

/// Returns the new configuration if the operator wants another one than the committed one. Returns an error that names
/// the cost, unless the operator has confirmed the change. See [`is_free`] for changes that cost nothing.
pub(super) fn change(
    fixed: ClusterConfig,
    wanted: &WantedConfig,
    limits: Option<IdentifyLimits>,
) -> Result<Option<ClusterConfig>, ClusterConfigError> {
    let total = wanted.total.unwrap_or(fixed.total);
    let intents = if wanted.keeps_intents { fixed.intents } else { wanted.intents };
    let cluster_config = ClusterConfig { total, intents, ..fixed };
    if cluster_config == fixed {
        return Ok(None);
    }
    if wanted.new_sessions {
        Ok(Some(cluster_config))
    } else {
        Err(differs(fixed, cluster_config, limits))
    }
}

/// The settings without those that a resharding has outdated. Manifests often keep them, which must not stop a node.
pub(super) fn without_outdated(wanted: WantedConfig, state: &State) -> WantedConfig {
    let former = &state.resharding().former;
    if wanted.new_sessions {
        return wanted;
    }
    let Some(fixed) = state.cluster_config() else { return wanted };
    let had_total = former.iter().any(|config| Some(config.total) == wanted.total);
    let had_intents =
        !wanted.keeps_intents && former.iter().any(|config| config.intents == wanted.intents);
    WantedConfig {
        total: if had_total { Some(fixed.total) } else { wanted.total },
        intents: if had_intents { fixed.intents } else { wanted.intents },
        // A node without the bot's command must be able to join a cluster that has learned its intents.
        keeps_intents: wanted.keeps_intents
            || !wanted.names_intents && state.identify_fields().is_some(),
        ..wanted
    }
}

/// Whether the configuration can be changed without losing a session. No shard may have had one. Other nodes could also
/// be about to identify with the committed configuration, so this node must be the only one, or Discord must have
/// refused that configuration.
pub(super) fn is_free(state: &State, me: NodeId) -> bool {
    let begun = state.shards().values().any(|shard| shard.checkpoint().session.0 > 0);
    let alone = !state.nodes().iter().any(|(id, node)| *id != me && node.takes_shards());
    !begun && (alone || state.ledger().halted().is_some())
}

/// Refuses the token of another bot.
pub(super) fn check_bot(
    fixed: ClusterConfig,
    seen: ApplicationId,
) -> Result<(), ClusterConfigError> {
    let fixed = fixed.application;
    if fixed == seen { Ok(()) } else { Err(ClusterConfigError::OtherBot { fixed, seen }) }
}

/// Refuses a start for which there are not enough identifies today. `needed` is the number of shards without a session.
pub(super) fn check_budget(
    needed: u32,
    limits: IdentifyLimits,
    reserve: u32,
    now: UnixMillis,
) -> Result<(), ClusterConfigError> {
    let IdentifyLimits { total, remaining, resets_at, .. } = limits;
    if needed <= remaining.saturating_sub(reserve) {
        return Ok(());
    }
    let minutes = resets_at.since(now).as_secs().div_ceil(60);
    let hours = minutes / 60;
    let minutes = minutes % 60;
    Err(ClusterConfigError::Unaffordable { needed, total, remaining, reserve, hours, minutes })
}

fn differs(
    fixed: ClusterConfig,
    cluster_config: ClusterConfig,
    limits: Option<IdentifyLimits>,
) -> ClusterConfigError {
    let (what, fixed) = if cluster_config.total == fixed.total {
        let names = |bits: u64| match Intents::parse(&bits.to_string()) {
            Ok(intents) => intents.to_string(),
            Err(_) => bits.to_string(),
        };
        (format!("--intents asks for {}", names(cluster_config.intents)), names(fixed.intents))
    } else {
        (
            format!("--total-shards asks for {}", cluster_config.total),
            format!("{} shards", fixed.total),
        )
    };
    let cost = cluster_config.total.get();
    ClusterConfigError::Differs {
        what,
        fixed,
        cost,
        remaining: limits.map_or(0, |limits| limits.remaining),
        seconds: identify_time(cost, limits.map_or(1, |limits| limits.max_concurrency)).as_secs(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use uuid::Uuid;

    use super::*;
    use apolo_base::model::{
        BootEpoch, ClusterId, LogIndex, Session, SessionId, SessionNumber, ShardId,
    };
    use apolo_consensus::state::{Command, ShardMove};
    use apolo_shards::identify::limiter::ANSWERED_PERIOD;

    const BOT: BotApplication = BotApplication {
        id: ApplicationId(1),
        guilds: 250_000,
        recommended: ShardTotal::ONE,
        buckets: 1,
    };
    const WANTED: WantedConfig = WantedConfig {
        total: None,
        guilds_per_shard: 100_000,
        intents: 1,
        keeps_intents: false,
        names_intents: true,
        new_sessions: false,
    };

    fn total(shards: u32) -> ShardTotal {
        ShardTotal::new(shards).unwrap()
    }

    fn cluster_config(shards: u32) -> ClusterConfig {
        ClusterConfig { application: BOT.id, total: total(shards), intents: 1 }
    }

    fn limits(remaining: u32) -> IdentifyLimits {
        IdentifyLimits {
            max_concurrency: 16,
            total: 1_000,
            remaining,
            resets_at: UnixMillis(7_500_000),
        }
    }

    #[test]
    fn a_new_cluster_takes_the_formula_but_never_less_than_discord_recommends() {
        assert_eq!(first(&BOT, &WANTED), Ok(cluster_config(3)));
        let larger = BotApplication { recommended: total(112), ..BOT };
        assert_eq!(first(&larger, &WANTED), Ok(cluster_config(112)));
    }

    #[test]
    fn the_operators_total_wins_in_a_new_cluster() {
        let wanted = WantedConfig { total: Some(total(8)), ..WANTED };

        let larger = BotApplication { recommended: total(112), ..BOT };
        assert_eq!(first(&larger, &wanted), Ok(cluster_config(8)));
    }

    #[test]
    fn the_total_of_a_large_bot_is_a_multiple_of_discords_number() {
        let large = BotApplication { recommended: total(176), buckets: 16, ..BOT };
        let wanted = |total| WantedConfig { total, guilds_per_shard: 1_000, ..WANTED };

        assert_eq!(first(&large, &wanted(None)), Ok(cluster_config(256)), "250 by the formula");
        assert_eq!(first(&large, &wanted(Some(total(96)))), Ok(cluster_config(96)));
        let error = first(&large, &wanted(Some(total(100)))).unwrap_err().to_string();
        assert!(error.starts_with("100 shards are not a multiple of 16"), "{error}");
        assert!(error.contains("--total-shards to 112"), "{error}");
    }

    #[test]
    fn the_configuration_may_change_until_a_shard_has_had_a_session() {
        let me = NodeId(1);
        let other = NodeId(2);
        let mut index = 0;
        let mut state = State::default();
        let mut apply = |state: &mut State, command| {
            index += 1;
            state.apply(LogIndex(index), command)
        };
        let start = |node| Command::StartNode { node, name: "a".into(), boot: BootEpoch(1) };
        apply(&mut state, Command::Form { cluster: ClusterId(Uuid::from_u128(1)) });
        apply(&mut state, start(me));
        apply(&mut state, Command::FixClusterConfig(cluster_config(1)));
        assert!(is_free(&state, me));

        apply(&mut state, start(other));
        assert!(!is_free(&state, me), "the other one may be about to identify");
        let shard = ShardId(0);
        apply(&mut state, Command::Halt { code: 4014, shard });
        assert!(is_free(&state, me), "Discord has refused them");

        apply(&mut state, Command::Assign(vec![ShardMove { shard, from: None, to: me }]));
        let epoch = state.shards()[&shard].epoch().unwrap();
        let id = SessionId("s".into());
        let session = Session { number: SessionNumber(1), id, resume_url: String::new() };
        apply(&mut state, Command::StartSession { shard, epoch, session });
        assert!(!is_free(&state, me));
    }

    #[test]
    fn a_restart_keeps_the_total_unless_the_operator_names_one() {
        assert_eq!(change(cluster_config(16), &WANTED, Some(limits(900))), Ok(None));
    }

    #[test]
    fn another_bots_token_is_refused_with_both_applications() {
        let error = check_bot(cluster_config(16), ApplicationId(2)).unwrap_err();

        assert!(
            error.to_string().contains("application 1, but the token belongs to application 2")
        );
    }

    #[test]
    fn a_new_shard_total_is_refused_with_its_cost_in_identifies_until_it_is_confirmed() {
        let wanted = WantedConfig { total: Some(total(32)), ..WANTED };

        let error = change(cluster_config(16), &wanted, Some(limits(900))).unwrap_err().to_string();
        assert!(error.contains("--total-shards asks for 32"), "{error}");
        assert!(error.contains("uses 32 of the 900 identifies"), "{error}");
        assert!(error.contains("--new-sessions"), "{error}");

        let meant = WantedConfig { new_sessions: true, ..wanted };
        assert_eq!(change(cluster_config(16), &meant, None), Ok(Some(cluster_config(32))));
    }

    #[test]
    fn other_intents_are_a_change_too() {
        let wanted = WantedConfig { intents: 3, ..WANTED };

        let error = change(cluster_config(16), &wanted, Some(limits(900))).unwrap_err();

        let said = error.to_string();
        assert!(said.starts_with("--intents asks for GUILDS,GUILD_MEMBERS, but"), "{said}");
    }

    #[test]
    fn a_start_that_the_day_cannot_pay_for_is_refused_with_the_arithmetic() {
        let now = UnixMillis(0);

        assert_eq!(check_budget(16, limits(116), 100, now), Ok(()));
        let error = check_budget(17, limits(116), 100, now).unwrap_err().to_string();

        assert!(
            error.contains("only 116 of today's 1000 are left, and 100 of these are kept"),
            "{error}"
        );
        assert!(error.contains("in 2 h 5 min"), "{error}");
    }

    #[test]
    fn identifies_take_a_period_for_every_wave_but_the_first() {
        assert_eq!(identify_time(16, 16), Duration::ZERO);
        assert_eq!(identify_time(448, 16), ANSWERED_PERIOD * 27);
    }
}
