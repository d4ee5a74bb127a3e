//! Finds out which proxy a connection takes, so that an error names the setting that is at fault.

use std::env;

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use url::Url;

use super::as_http;

/// The proxy on the way to a host.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Proxy {
    source: ProxySource,
    is_socks: bool,
}

/// Where a proxy is set.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ProxySource {
    HttpsVariable,
    HttpVariable,
    AllVariable,
    /// A flag of a command.
    Argument,
}

/// What can be wrong with a proxy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ProxyFault {
    Credentials,
    Unreached,
    Refusal,
    Socks,
}

/// The sentence for a fault of the proxy that is set in this place. Errors keep it without an allocation.
macro_rules! sentence {
    ($fault:expr, $place:literal) => {
        match $fault {
            ProxyFault::Credentials => {
                concat!("the proxy wants another user or password in ", $place)
            }
            ProxyFault::Unreached => concat!("the proxy in ", $place, " can't be reached"),
            ProxyFault::Refusal => concat!("the proxy in ", $place, " refused the tunnel"),
            ProxyFault::Socks => concat!(
                "apolo can't use the SOCKS proxy in ",
                $place,
                "; remove it, or name an HTTP proxy there"
            ),
        }
    };
}

impl Proxy {
    pub(super) const OF_ARGUMENT: Self = Self { source: ProxySource::Argument, is_socks: false };

    /// The proxy that the environment names for this URL, if any.
    #[must_use]
    pub fn on_the_way_to(url: &Url) -> Option<Self> {
        let (target, chosen) = intercept(url)?;
        let (source, names) = if as_http(url).scheme() == "https" {
            (ProxySource::HttpsVariable, ["HTTPS_PROXY", "https_proxy"])
        } else {
            (ProxySource::HttpVariable, ["HTTP_PROXY", "http_proxy"])
        };
        // `ALL_PROXY` counts only if the scheme's own variable has no usable value.
        let own = names.into_iter().find_map(|name| env::var(name).ok()).unwrap_or_default();
        let is_own = Matcher::builder().all(own).build_lossy().intercept(&target).is_some();
        Some(Self {
            source: if is_own { source } else { ProxySource::AllVariable },
            is_socks: !matches!(chosen.uri().scheme_str(), Some("http" | "https")),
        })
    }

    pub(super) const fn is_socks(self) -> bool {
        self.is_socks
    }

    pub(super) const fn describe(self, fault: ProxyFault) -> &'static str {
        match self.source {
            ProxySource::HttpsVariable => sentence!(fault, "HTTPS_PROXY"),
            ProxySource::HttpVariable => sentence!(fault, "HTTP_PROXY"),
            ProxySource::AllVariable => sentence!(fault, "ALL_PROXY"),
            ProxySource::Argument => sentence!(fault, "its URL"),
        }
    }
}

/// The host of the proxy for this URL, if there is one.
pub(super) fn host_for(url: &Url) -> Option<String> {
    intercept(url)?.1.uri().host().map(str::to_owned)
}

fn intercept(url: &Url) -> Option<(Uri, Intercept)> {
    if url.scheme() == "ws" {
        return None;
    }
    let target = as_http(url).as_str().parse().ok()?;
    let chosen = Matcher::from_system().intercept(&target)?;
    Some((target, chosen))
}
