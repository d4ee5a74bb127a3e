//! Checks that need Discord: the token, the intents, the number of shards, today's identifies, the clock, and the way
//! to the gateway as far as HELLO.

use std::time::Duration;

use reqwest::header::DATE;
use tokio::time::Instant;
use url::Url;

use super::Finding;
use apolo_base::config::Config;
use apolo_base::model::{
    Ahead, ApplicationId, CLOCK_OFF_MIN, ShardTotal, Token, UnixMillis, WrongClock,
    recommended_total, shard_multiple,
};
use apolo_discord::gateway::{
    ApplicationInfo, DiscordRest, GatewayInfo, Hosts, RestError, RestLimits, checkup::await_hello,
    dial,
};

/// The time limit of a request.
const WITHIN: Duration = Duration::from_secs(10);

/// The bits of an application's flags that allow a privileged intent: for bots in 100 guilds or more, and for smaller
/// ones (Application docs, "Application Flags").
const PRIVILEGED: [(&str, u64); 3] = [
    ("GUILD_PRESENCES", 1 << 12 | 1 << 13),
    ("GUILD_MEMBERS", 1 << 14 | 1 << 15),
    ("MESSAGE_CONTENT", 1 << 18 | 1 << 19),
];

/// Returns the token's application, if Discord names it, and the findings. `no_token` says why there is none.
pub(super) async fn checks(
    config: &Config,
    no_token: Option<String>,
) -> (Option<ApplicationId>, Vec<Finding>) {
    let clock = clock(config).await;
    let (token, rest) = match client(config, no_token) {
        Ok(client) => client,
        Err(finding) => return (None, vec![clock, finding]),
    };
    let (application, gateway) = tokio::join!(rest.application(), rest.gateway());
    let mut findings = vec![clock];
    match &application {
        Ok(application) => {
            findings.push(token_of(application));
            findings.push(intents(config, application));
        }
        Err(error) => findings.push(no_answer(config, "token", error)),
    }
    match &gateway {
        Ok(gateway) => {
            findings.push(shards(config, application.as_ref().ok(), gateway));
            findings.push(identifies(config, application.as_ref().ok(), gateway));
            findings.push(hello(config, &gateway.url, token).await);
        }
        // The finding about the token says it already.
        Err(RestError::Unauthorized) => {}
        Err(error) => findings.push(no_answer(config, "identifies", error)),
    }
    (application.ok().map(|application| application.id), findings)
}

/// The token, and a client that tries each request once.
pub(super) fn client(
    config: &Config,
    no_token: Option<String>,
) -> Result<(&Token, DiscordRest), Finding> {
    let Ok(token) = config.require_token() else {
        let fix = "set DISCORD_TOKEN, or set DISCORD_TOKEN_FILE to a file that holds the token";
        return Err(Finding::failure("token", no_token.unwrap_or_default(), fix));
    };
    let limits = RestLimits { attempts: 1, deadline: WITHIN, ..RestLimits::default() };
    let rest = DiscordRest::new(&config.discord_api, token.clone(), limits);
    Ok((token, rest.map_err(|error| no_answer(config, "token", &error))?))
}

pub(super) fn no_answer(config: &Config, check: &'static str, error: &RestError) -> Finding {
    let fix = match error {
        RestError::Unauthorized => {
            let detail = "Discord refuses it, so it is wrong or was reset";
            return Finding::failure(check, detail, config.advice_for_refused_token());
        }
        _ if error.is_block() => "wait, or run the node at another IP address",
        _ => "let this machine connect to Discord over HTTPS, or correct --discord-api",
    };
    Finding::failure(check, error.to_string(), fix)
}

fn token_of(application: &ApplicationInfo) -> Finding {
    let guilds = match application.approximate_guild_count {
        Some(guilds) => format!("about {guilds} guilds"),
        None => "guilds unknown".to_owned(),
    };
    Finding::ok("token", format!("{} ({}), {guilds}", application.name, application.id))
}

fn intents(config: &Config, application: &ApplicationInfo) -> Finding {
    let missing: Vec<_> = config
        .intents
        .privileged()
        .filter(|name| {
            PRIVILEGED.iter().any(|(known, bits)| known == name && application.flags & bits == 0)
        })
        .collect();
    if missing.is_empty() {
        return Finding::ok("intents", format!("{} may be used", config.intents));
    }
    Finding::failure(
        "intents",
        format!(
            "the application may not use {}; Discord would close its shards with 4014",
            missing.join(", ")
        ),
        "enable them under \"Bot\" in Discord's developer portal, or remove them from --intents",
    )
}

fn total(config: &Config, application: Option<&ApplicationInfo>, gateway: &GatewayInfo) -> u32 {
    let recommended = ShardTotal::new(gateway.shards);
    let guilds =
        application.and_then(|application| application.approximate_guild_count).unwrap_or_default();
    match (config.total_shards, recommended) {
        (Some(total), _) => total.get(),
        (None, Ok(recommended)) => {
            let total = recommended_total(guilds, config.guilds_per_shard, recommended).get();
            total.next_multiple_of(multiple(application, gateway))
        }
        (None, Err(_)) => gateway.shards,
    }
}

/// The number of shards must be a multiple of this.
fn multiple(application: Option<&ApplicationInfo>, gateway: &GatewayInfo) -> u32 {
    let guilds =
        application.and_then(|application| application.approximate_guild_count).unwrap_or_default();
    let buckets = gateway.session_start_limit.max_concurrency;
    ShardTotal::new(gateway.shards).map_or(1, |shards| shard_multiple(guilds, shards, buckets))
}

fn shards(
    config: &Config,
    application: Option<&ApplicationInfo>,
    gateway: &GatewayInfo,
) -> Finding {
    let total = total(config, application, gateway);
    let recommended = gateway.shards;
    let detail = format!("a new cluster would run {total}; Discord recommends {recommended}");
    let multiple = multiple(application, gateway);
    if !total.is_multiple_of(multiple) {
        return Finding::failure(
            "shards",
            format!(
                "{detail}, and closes every shard with 4010 unless the number is a multiple of {multiple}"
            ),
            format!("set --total-shards to {}", total.next_multiple_of(multiple)),
        );
    }
    if total < recommended {
        let fix = format!(
            "raise --total-shards to {recommended} before shards grow past 2,500 guilds (4011); for a running cluster, run `apolo reshard {recommended}`"
        );
        return Finding::warning("shards", detail, fix);
    }
    Finding::ok("shards", detail)
}

fn identifies(
    config: &Config,
    application: Option<&ApplicationInfo>,
    gateway: &GatewayInfo,
) -> Finding {
    let limit = gateway.session_start_limit;
    let total = total(config, application, gateway);
    let hours = limit.reset_after / 3_600_000;
    let detail = format!(
        "{} of {} left, {} at a time, full again in {hours} h",
        limit.remaining, limit.total, limit.max_concurrency
    );
    if limit.remaining < total {
        let fix = format!(
            "{total} shards without sessions need more identifies: wait {hours} h, or keep the data directories, so that the shards resume"
        );
        return Finding::warning("identifies", detail, fix);
    }
    Finding::ok("identifies", detail)
}

/// Compares this machine's clock with the `Date` header of Discord's answer.
async fn clock(config: &Config) -> Finding {
    let asked = async {
        let client = dial::client_for(&config.discord_api).timeout(WITHIN).build().ok()?;
        // This request needs no token.
        let url = format!("{}/gateway", config.discord_api.as_str().trim_end_matches('/'));
        let answer = client.get(url).send().await.ok()?;
        let date = answer.headers().get(DATE)?.to_str().ok()?.to_owned();
        Some((date, UnixMillis::now()))
    };
    let Some((date, now)) = asked.await else {
        return Finding::skipped("clock", "Discord's API sent no time to compare with");
    };
    let Ok(theirs) = jiff::fmt::rfc2822::parse(&date) else {
        return Finding::skipped(
            "clock",
            format!("Discord's API sent a time that can't be read: {date}"),
        );
    };
    let theirs = u64::try_from(theirs.timestamp().as_millisecond()).unwrap_or_default();
    compared(&config.name, now, UnixMillis(theirs))
}

fn compared(node: &str, now: UnixMillis, discord: UnixMillis) -> Finding {
    let ahead_ms = Ahead::between(now, discord).0;
    if Duration::from_millis(ahead_ms.unsigned_abs()) < CLOCK_OFF_MIN {
        return Finding::ok("clock", "agrees with Discord's clock");
    }
    let wrong = WrongClock { node: node.to_owned(), ahead_ms, than: None };
    let fix = "run an NTP client: a wrong clock makes the nodes' certificates invalid";
    Finding::failure("clock", wrong.to_string(), fix)
}

/// `None` if the API has no TLS.
pub(super) fn roots(config: &Config) -> Option<Finding> {
    if config.discord_api.scheme() != "https" {
        return None;
    }
    let roots = dial::machine_roots();
    let count = roots.usable.len();
    Some(match &roots.problem {
        Some(problem) => {
            Finding::warning("roots", problem, "correct SSL_CERT_FILE or SSL_CERT_DIR")
        }
        None => {
            Finding::ok("roots", format!("Mozilla's, and {count} certificates of this machine"))
        }
    })
}

/// The hosts that a node would trust, if the API names this gateway. They refuse a URL that is not trusted.
pub(super) fn hosts(config: &Config, url: &str) -> Hosts {
    let hosts = Hosts::of_api(&config.discord_api);
    hosts.clone().with_gateway(url).unwrap_or(hosts)
}

pub(super) async fn hello(config: &Config, url: &str, token: &Token) -> Finding {
    let began = Instant::now();
    if let Err(cause) = Box::pin(await_hello(&hosts(config, url), url, token)).await {
        let fix = "let this machine open WebSockets to Discord, directly or through HTTPS_PROXY";
        return Finding::failure("gateway", cause, fix);
    }
    let way = Url::parse(url).map(|url| dial::way_to(&url)).unwrap_or_default();
    Finding::ok("gateway", format!("HELLO from {way} after {} ms", began.elapsed().as_millis()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::cli::doctor::CheckVerdict;
    use apolo_base::config::{Environment, Sources, load};
    use apolo_discord::gateway::SessionStartLimit;

    fn config(variables: &[(&'static str, &'static str)]) -> Config {
        let environment: Environment = variables.iter().copied().collect();
        load(&Sources { environment, ..Sources::default() }).unwrap().config
    }

    fn application(flags: u64) -> ApplicationInfo {
        let name = "bot".to_owned();
        ApplicationInfo { id: ApplicationId(1), name, approximate_guild_count: Some(16_000), flags }
    }

    fn gateway(shards: u32, remaining: u32) -> GatewayInfo {
        let session_start_limit = SessionStartLimit {
            total: 1_000,
            remaining,
            reset_after: 7_200_000,
            max_concurrency: 16,
        };
        GatewayInfo { url: "wss://gateway.discord.gg".to_owned(), shards, session_start_limit }
    }

    #[test]
    fn a_clock_that_is_hours_ahead_of_discords_is_named() {
        let discord = UnixMillis(1_795_820_000_000);
        let found = |ahead| compared("apolo-2", discord.plus(ahead), discord);

        let wrong = found(Duration::from_hours(3));

        assert_eq!(wrong.verdict, CheckVerdict::Failure);
        assert_eq!(wrong.detail, "the clock of apolo-2 is 3 h ahead");
        assert_eq!(found(Duration::from_secs(9)).verdict, CheckVerdict::Ok);
    }

    #[test]
    fn a_privileged_intent_that_the_application_may_not_use_is_named() {
        let config = config(&[("DISCORD_INTENTS", "GUILDS,GUILD_MEMBERS,MESSAGE_CONTENT")]);

        let found = intents(&config, &application(1 << 19));
        assert_eq!(found.verdict, CheckVerdict::Failure);
        assert!(found.detail.contains("may not use GUILD_MEMBERS;"), "{}", found.detail);

        assert_eq!(intents(&config, &application(1 << 14 | 1 << 19)).verdict, CheckVerdict::Ok);
    }

    #[test]
    fn a_day_whose_identifies_do_not_suffice_is_told_before_the_start() {
        let config = config(&[]);

        assert_eq!(identifies(&config, None, &gateway(16, 984)).verdict, CheckVerdict::Ok);
        let short = identifies(&config, None, &gateway(16, 9));

        assert_eq!(short.verdict, CheckVerdict::Warning);
        assert!(short.fix.unwrap().contains("16 shards"));
    }

    #[test]
    fn fewer_shards_than_discord_recommends_are_a_warning() {
        let config = config(&[("TOTAL_SHARDS", "8")]);

        assert_eq!(shards(&config, None, &gateway(16, 900)).verdict, CheckVerdict::Warning);
        assert_eq!(shards(&config, None, &gateway(8, 900)).verdict, CheckVerdict::Ok);
    }

    #[test]
    fn a_total_that_discord_would_refuse_a_large_bot_fails_with_the_next_one() {
        let config = config(&[("TOTAL_SHARDS", "200")]);
        let large = ApplicationInfo { approximate_guild_count: Some(167_000), ..application(0) };

        let found = shards(&config, Some(&large), &gateway(176, 900));

        assert_eq!(found.verdict, CheckVerdict::Failure);
        assert_eq!(found.fix.as_deref(), Some("set --total-shards to 208"));
        assert_eq!(
            shards(&config, None, &gateway(176, 900)).verdict,
            CheckVerdict::Ok,
            "a small one"
        );
    }
}
