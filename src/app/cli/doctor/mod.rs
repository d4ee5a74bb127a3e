//! `apolo doctor`: checks whether a node can run here, and says what to fix.
//!
//! The node may be running or not. The command changes nothing, and sends the token only to Discord. Only `--live`
//! spends identifies.

mod discord;
mod live;
mod machine;
mod network;

use std::time::Duration;

use serde::Serialize;

use crate::app::node::{self, NodeError};
use apolo_base::config::{Config, NodeFlags, WrongMention};
use apolo_base::model::{ApplicationId, escaped};

use super::{
    CommandFailure,
    configure::{configure, misplaced_settings},
    output::{say, say_json},
    values,
};

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Use the same flags and variables as for the node. The node may be running. The
exit status is 1 if a check fails; warnings do not count.

Examples:
  DISCORD_TOKEN=… apolo doctor
  apolo doctor --config /etc/apolo.toml --json
  apolo doctor --notify
  DISCORD_TOKEN=… apolo doctor --live
  kubectl exec apolo-bot-0 -- apolo doctor")]
pub(super) struct Arguments {
    /// Print the checks as JSON
    #[arg(long)]
    json: bool,
    /// Instead, send a test message to the webhook in APOLO_NOTIFY_URL
    #[arg(long, conflicts_with = "live")]
    notify: bool,
    /// Instead, try with a test bot what Discord does not document; asks, takes four minutes, and spends 3 to 8 identifies
    #[arg(long)]
    live: bool,
    /// How long --live compares events
    #[arg(long, value_name = "TIME", default_value = "30s", requires = "live", value_parser = watch_time)]
    watch: Duration,
    /// An HTTP proxy with another address than this machine, through which --live tries a RESUME
    #[arg(long, value_name = "URL", requires = "live")]
    resume_proxy: Option<String>,
    /// Do not ask
    #[arg(long, short, requires = "live")]
    yes: bool,
    #[command(flatten)]
    flags: NodeFlags,
}

fn watch_time(text: &str) -> Result<Duration, String> {
    match values::duration(text)? {
        time if (1..=3_600).contains(&time.as_secs()) => Ok(time),
        _ => Err("expected a time from 1s to 1h".to_owned()),
    }
}

fn is_http_url(text: &str) -> bool {
    url::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
}

/// The result of a check.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
enum CheckVerdict {
    Ok,
    Warning,
    Failure,
    /// It could not be checked. This is not a failure.
    Skipped,
}

/// The result of a check, and how to fix a problem.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
struct Finding {
    check: &'static str,
    verdict: CheckVerdict,
    detail: String,
    /// How to fix the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    fix: Option<String>,
    /// Whether it is of a trial that has neither confirmed nor refuted its assumption.
    #[serde(skip)]
    is_unfinished: bool,
}

impl Finding {
    fn new(check: &'static str, verdict: CheckVerdict, detail: impl Into<String>) -> Self {
        Self { check, verdict, detail: detail.into(), fix: None, is_unfinished: false }
    }

    fn ok(check: &'static str, detail: impl Into<String>) -> Self {
        Self::new(check, CheckVerdict::Ok, detail)
    }

    fn warning(check: &'static str, detail: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { fix: Some(fix.into()), ..Self::new(check, CheckVerdict::Warning, detail) }
    }

    fn failure(check: &'static str, detail: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { fix: Some(fix.into()), ..Self::new(check, CheckVerdict::Failure, detail) }
    }

    fn skipped(check: &'static str, detail: impl Into<String>) -> Self {
        Self::new(check, CheckVerdict::Skipped, detail)
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let resume_proxy = arguments.resume_proxy.as_deref();
    if resume_proxy.is_some_and(|url| !is_http_url(url)) {
        // The value may have a password, so it is not repeated.
        return Err(CommandFailure::usage("--resume-proxy is no URL of an HTTP proxy")
            .help("Give it as http://HOST:PORT, or as http://USER:PASSWORD@HOST:PORT."));
    }
    let mut config = configure(arguments.flags)?;
    let no_token = config.find_token(".env".as_ref()).err().map(|error| error.to_string());
    let mut findings = Vec::new();
    let mut tell = |found: Vec<Finding>| -> Result<(), CommandFailure> {
        if !arguments.json && !arguments.live {
            // Each finding is printed at once, because some checks take seconds.
            found.iter().try_for_each(|finding| say(line(finding).trim_end()))?;
        }
        findings.extend(found);
        Ok(())
    };
    if arguments.notify {
        config.find_webhook(".env".as_ref())?;
        if let Some(Err(wrong)) = config.notify_mention {
            tell(vec![Finding::warning("mention", wrong.to_string(), WrongMention::FIX)])?;
        }
        tell(vec![notify(&config).await])?;
    } else if arguments.live {
        let options =
            live::LiveOptions { watch: arguments.watch, resume_proxy, is_confirmed: arguments.yes };
        tell(live::checks(&config, no_token, options).await?)?;
    } else {
        let misplaced = misplaced_settings(&config);
        tell(Vec::from_iter(misplaced.map(|(what, fix)| Finding::warning("settings", what, fix))))?;
        tell(machine::disk(&config).await)?;
        tell(vec![machine::udp_buffers(), machine::descriptors()])?;
        tell(network::ports(&config).await)?;
        tell(Vec::from_iter(network::name_server(&config).await))?;
        tell(network::names(&config).await)?;
        tell(Vec::from_iter(discord::roots(&config)))?;
        let (application, found) = discord::checks(&config, no_token).await;
        tell(found)?;
        tell(vec![start(&config, application).await])?;
    }
    if arguments.json {
        say_json(&findings)?;
    } else if arguments.live {
        say(live::report(&findings))?;
    }
    let failed = findings.iter().filter(|found| found.verdict == CheckVerdict::Failure).count();
    match failed {
        0 => Ok(()),
        1 => Err(CommandFailure::failed("1 check failed")),
        count => Err(CommandFailure::failed(format!("{count} checks failed"))),
    }
}

/// Sends a test message to the owner's webhook.
async fn notify(config: &Config) -> Finding {
    let fix = "copy the URL of a channel's webhook from Discord, and set APOLO_NOTIFY_URL in the environment or in .env";
    let Some(url) = &config.notify_url else {
        return Finding::failure("notify", "APOLO_NOTIFY_URL is not set", fix);
    };
    match node::send_test(url, config.notify_mention.and_then(Result::ok), &config.name).await {
        Ok(node::Receipt::Webhook) => {
            Finding::ok("notify", "the webhook has accepted a test message")
        }
        Ok(node::Receipt::WebPage) => Finding::warning(
            "notify",
            "a web page has answered, so the URL is probably no webhook's",
            fix,
        ),
        Err(error) => {
            Finding::failure("notify", format!("the webhook fails: {error}"), error.fix())
        }
    }
}

/// Checks whether a node with these settings and this bot would accept its data directory.
async fn start(config: &Config, application: Option<ApplicationId>) -> Finding {
    if running(config).await {
        return Finding::skipped("start", "a node runs on the data directory");
    }
    let config = config.clone();
    match tokio::task::spawn_blocking(move || node::refusal(&config, application)).await {
        Ok(None) => Finding::ok("start", "the data directory fits these settings"),
        Ok(Some(error @ NodeError::Facts(_))) => {
            Finding::new("start", CheckVerdict::Failure, error.to_string())
        }
        Ok(Some(error)) => Finding::failure(
            "start",
            format!("a temporary copy of the data directory does not open: {error}"),
            "the data directory itself is unchanged; save a copy of it before you start the node",
        ),
        Err(error) => Finding::skipped("start", error.to_string()),
    }
}

fn line(finding: &Finding) -> String {
    let mark = match finding.verdict {
        CheckVerdict::Ok => "ok",
        CheckVerdict::Warning => "warn",
        CheckVerdict::Failure => "FAIL",
        CheckVerdict::Skipped => "-",
    };
    let mut text = format!("{mark:<5} {:<12} {}\n", finding.check, escaped(&finding.detail));
    if let Some(fix) = &finding.fix {
        text.push_str(&format!("{:<18} fix: {}\n", "", escaped(fix)));
    }
    text
}

/// Whether a node is running on this data directory.
async fn running(config: &Config) -> bool {
    match super::client::ApiClient::for_probes(config).await {
        Ok(client) => client.probe::<apolo_ports::api::HealthBody>("health").await.is_ok(),
        Err(_) => false,
    }
}
