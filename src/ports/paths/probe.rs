//! Asks one of Discord's hosts for any answer. The request has no token, and is for no route of the API.

use std::time::Duration;

use reqwest::{Client, ClientBuilder, redirect::Policy};
use url::Url;

/// The answer does not matter, so the host need not have this file.
const PATH: &str = "/robots.txt";

/// Long enough for a slow name server. The connection is kept, so the next probe is fast.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The probe of one host.
#[derive(Debug)]
pub(crate) struct Probe {
    client: Client,
    url: Url,
}

impl Probe {
    /// Takes the way of the shards, which use no proxy.
    pub(crate) fn of_gateway(mut url: Url) -> Self {
        let scheme = if url.scheme() == "ws" { "http" } else { "https" };
        // This succeeds for both schemes that a gateway may have.
        let _ = url.set_scheme(scheme);
        Self::new(Client::builder().no_proxy(), url)
    }

    /// Takes the way of the bot's REST requests.
    pub(crate) fn of_api(origin: Url) -> Self {
        Self::new(Client::builder(), origin)
    }

    fn new(client: ClientBuilder, mut url: Url) -> Self {
        url.set_path(PATH);
        url.set_query(None);
        let client = client
            .user_agent(concat!("apolo/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .build()
            .expect("a client without certificates or proxies of its own can be built");
        Self { client, url }
    }

    pub(crate) async fn is_answered(&self) -> bool {
        tokio::time::timeout(ANSWER_WITHIN, self.ask()).await.unwrap_or(false)
    }

    async fn ask(&self) -> bool {
        #[cfg(simulation)]
        if let Some(simulation) = crate::hooks::installed() {
            let hello = simulation.dial_discord().received.recv().await;
            return matches!(hello, Some(crate::hooks::DiscordFrame::Text(_)));
        }
        let answer = self.client.head(self.url.clone()).send().await;
        // Discord's proxy answers from 502 on if it does not reach Discord.
        answer.is_ok_and(|answer| answer.status().as_u16() < 502)
    }
}
