//! Recognises the requests of foreign web pages. Pure.
//!
//! Any page may open a WebSocket to a port of its visitor's machine, and the node of `apolo dev` admits every token.
//! `Origin` alone does not show a page, because some libraries send it too, with any value.

use std::net::Ipv4Addr;

use http::{HeaderMap, header};

use super::rest::{host, is_behind_tls, is_discords};

/// Why such a request is refused.
pub(super) const FOREIGN_PAGE: &str =
    "this port takes no requests from web pages of another origin";

/// Whether a browser sends the request for a page that is neither at this address nor Discord's.
pub(super) fn is_from_foreign_page(headers: &HeaderMap) -> bool {
    // All browsers begin their names like this, and a page can't change it for a WebSocket or a preflight.
    let is_browser = headers
        .get(header::USER_AGENT)
        .is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    if !is_browser {
        return false;
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return false };
    let Some((scheme, origin)) = origin.to_str().ok().and_then(|origin| origin.split_once("://"))
    else {
        return true;
    };
    let is_own = host(headers).is_some_and(|host| {
        // A site can point its own name to this machine, but has no certificate here.
        let is_public_name = host.host().contains('.') && host.host().parse::<Ipv4Addr>().is_err();
        host == origin && (!is_public_name || is_behind_tls(headers))
    });
    !(is_own || scheme == "https" && is_discords(origin))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROWSER: &str = "Mozilla/5.0 (X11; Linux x86_64)";

    fn headers(agent: &str, host: &str, origin: &str) -> HeaderMap {
        let all = [(header::USER_AGENT, agent), (header::HOST, host), (header::ORIGIN, origin)];
        let sent = all.into_iter().filter(|(_, value)| !value.is_empty());
        sent.map(|(name, value)| (name, value.parse().unwrap())).collect()
    }

    #[test]
    fn a_page_of_another_origin_or_with_a_name_that_points_here_is_foreign() {
        for (host, origin) in [
            ("127.0.0.1:7420", "https://site.example"),
            ("127.0.0.1:7420", "http://127.0.0.1:8080"),
            ("127.0.0.1:7420", "https://discord.com.site.example"),
            ("localhost:7420", "null"),
            ("site.example:7420", "http://site.example:7420"),
        ] {
            assert!(is_from_foreign_page(&headers(BROWSER, host, origin)), "{origin}");
        }
    }

    #[test]
    fn libraries_and_pages_at_the_same_address_are_not_foreign() {
        for (agent, host, origin) in [
            ("", "apolo.bots.svc:7420", "http://apolo.bots.svc:7420"),
            ("DiscordBot (x, 1)", "127.0.0.1:7420", "https://gateway.discord.gg"),
            ("Deno/2.9", "127.0.0.1:7420", "http://localhost"),
            (BROWSER, "127.0.0.1:7420", ""),
            (BROWSER, "127.0.0.1:7420", "https://discord.com"),
            (BROWSER, "127.0.0.1:7420", "http://127.0.0.1:7420"),
            (BROWSER, "[::1]:7420", "http://[::1]:7420"),
            (BROWSER, "apolo:7420", "ws://apolo:7420"),
        ] {
            assert!(!is_from_foreign_page(&headers(agent, host, origin)), "{agent} {origin}");
        }
        let mut proxied = headers(BROWSER, "bots.example", "https://bots.example");
        proxied.insert("x-forwarded-proto", "https".parse().unwrap());
        assert!(!is_from_foreign_page(&proxied));
    }
}
