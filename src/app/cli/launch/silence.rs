//! Says why a bot has not connected.

use std::time::Duration;

use super::BotCommand;

/// How long a bot may take to connect. Large frameworks need ten seconds on a small machine.
pub(super) const CONNECTS_WITHIN: Duration = Duration::from_secs(30);

/// How long the node may take to answer. One that has no cluster yet says so after 10 s.
const ANSWERS_WITHIN: Duration = Duration::from_secs(12);

/// Observations that may explain why a bot has not connected.
#[derive(Clone, Copy, Debug)]
struct Signs {
    /// The status with which the node answers a request for the gateway's URL.
    node: Option<u16>,
    /// Whether the scripts have redirected a REST request.
    has_asked: bool,
    /// Whether they have redirected a gateway connection.
    has_connected: bool,
}

/// Waits for the time in which a bot should connect. Returns the likely cause if it has not.
pub(super) async fn explain(bot: &BotCommand) -> Option<String> {
    tokio::time::sleep(CONNECTS_WITHIN).await;
    let client = reqwest::Client::builder().no_proxy().timeout(ANSWERS_WITHIN).build().ok()?;
    let answer = client.get(format!("{}/api/v10/gateway", bot.gateway)).send().await;
    // A cleaned folder proves nothing.
    let has = |name| bot.reports.path().join(name).exists() || !bot.reports.path().exists();
    let signs = Signs {
        node: answer.ok().map(|answer| answer.status().as_u16()),
        has_asked: has("rest"),
        has_connected: has("gateway"),
    };
    let gateway = &bot.gateway;
    let seconds = CONNECTS_WITHIN.as_secs();
    cause(signs)
        .map(|cause| format!("the bot has not connected to {gateway} in {seconds} s: {cause}"))
}

const fn cause(signs: Signs) -> Option<&'static str> {
    Some(match signs {
        Signs { node: None, .. } => {
            "no node answers there; start one with `apolo run`, or name another with --gateway"
        }
        Signs { node: Some(502), .. } => "the node is not ready; `apolo status` says why",
        Signs { node: Some(200), has_connected: true, .. } => return None,
        Signs { node: Some(200), has_asked: true, .. } => {
            "it has sent REST requests, but opened no gateway connection; check that it has the node's token, and that it logs in"
        }
        Signs { node: Some(200), .. } => {
            "it has sent nothing there yet; if it is still building or starting, wait; otherwise note that apolo redirects only Node.js, Bun, Deno and Python, and only if it can set NODE_OPTIONS and PYTHONPATH (no sudo, docker or `python -I`); other bots talk to Discord itself without their library's setting: see docs/other-libraries.md"
        }
        Signs { node: Some(_), .. } => "this is not a node's gateway, whose usual port is 7420",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_of_not_connecting_has_its_own_cause() {
        let of = |node, has_asked, has_connected| cause(Signs { node, has_asked, has_connected });

        assert_eq!(of(Some(200), false, true), None);
        assert!(of(None, true, true).unwrap().contains("no node answers"));
        assert!(of(Some(502), true, false).unwrap().contains("not ready"));
        assert!(of(Some(404), true, false).unwrap().contains("not a node's gateway"));
        assert!(of(Some(200), true, false).unwrap().contains("token"));
        assert!(of(Some(200), false, false).unwrap().contains("NODE_OPTIONS"));
        assert!(of(Some(200), false, false).unwrap().contains("still building"));
    }
}
