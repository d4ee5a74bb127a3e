//! Asks one of Discord's hosts for any answer. The request has no token, and is for no route of the API.

use std::time::Duration;

use reqwest::Client;
use url::Url;

use crate::discord::gateway::dial;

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
    /// Takes the same way as the shards to a gateway, or as REST requests to the API.
    pub(crate) fn new(host: &Url) -> Self {
        let mut url = dial::as_http(host);
        url.set_path(PATH);
        url.set_query(None);
        let client =
            dial::client_for(host).build().expect("the roots were checked when they were read");
        Self { client, url }
    }

    pub(crate) async fn is_answered(&self) -> bool {
        tokio::time::timeout(ANSWER_WITHIN, self.ask()).await.unwrap_or(false)
    }

    async fn ask(&self) -> bool {
        #[cfg(simulation)]
        if let Some(simulation) = crate::base::hooks::installed() {
            let hello = simulation.dial_discord().received.recv().await;
            return matches!(hello, Some(crate::base::hooks::DiscordFrame::Text(_)));
        }
        let answer = self.client.head(self.url.clone()).send().await;
        // Discord's proxy answers from 502 on if it does not reach Discord.
        answer.is_ok_and(|answer| answer.status().as_u16() < 502)
    }
}
