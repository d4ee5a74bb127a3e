//! Asks one of Discord's hosts for any answer but a refusal. The request has no token, and is for no route of the API.

use std::time::Duration;

use reqwest::Client;
use url::Url;

use apolo_discord::gateway::dial;

/// A 404 is an answer too, so the host need not have this file.
const PATH: &str = "/robots.txt";

/// Long enough for a slow name server. The connection is kept, so the next probe is fast.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The probe of one host.
#[derive(Debug)]
pub struct Probe {
    client: Client,
    url: Url,
    /// The WebSocket's URL, if the host is a gateway.
    gateway: Option<Url>,
}

impl Probe {
    /// Takes the same way as the shards to a gateway, or as REST requests to the API.
    pub fn new(host: &Url) -> Self {
        let mut url = dial::as_http(host);
        url.set_path(PATH);
        url.set_query(None);
        let client =
            dial::client_for(host).build().expect("the roots were checked when they were read");
        let mut gateway = host.clone();
        gateway.set_query(Some("v=10&encoding=json"));
        Self { client, url, gateway: host.scheme().starts_with("ws").then_some(gateway) }
    }

    pub async fn is_answered(&self) -> bool {
        tokio::time::timeout(ANSWER_WITHIN, self.ask()).await.unwrap_or(false)
    }

    async fn ask(&self) -> bool {
        #[cfg(feature = "simulation")]
        if let Some(simulation) = apolo_base::hooks::installed() {
            let hello = simulation.dial_discord().received.recv().await;
            return matches!(hello, Some(apolo_base::hooks::DiscordFrame::Text(_)));
        }
        let answer = self.client.head(self.url.clone()).send().await;
        match (answer.map(|answer| answer.status().as_u16()), &self.gateway) {
            // A gateway may refuse just this file.
            (Ok(403 | 429), Some(gateway)) => dial::websocket(gateway).await.is_ok(),
            // Discord's proxy refuses this machine, or does not reach Discord.
            (Ok(403 | 429 | 502..) | Err(_), _) => false,
            (Ok(_), _) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    /// Probes a host that answers with this status, except for the WebSockets that it `upgrades`.
    async fn is_answered(scheme: &str, status: u16, upgrades: bool) -> bool {
        apolo_base::crypto::install_provider();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let serve = async {
            loop {
                let mut stream = listener.accept().await.unwrap().0;
                let mut head = [0; 1_024];
                stream.peek(&mut head).await.unwrap();
                if upgrades && head.starts_with(b"GET") {
                    tokio_websockets::ServerBuilder::new().accept(stream).await.unwrap();
                    continue;
                }
                assert!(stream.read(&mut head).await.unwrap() > 0);
                let answer = format!("HTTP/1.1 {status} \r\ncontent-length: 0\r\n\r\n");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        };
        let probe = Probe::new(&url.parse().unwrap());
        tokio::select! {
            () = serve => unreachable!(),
            is_answered = probe.ask() => is_answered,
        }
    }

    #[tokio::test]
    async fn a_refusal_is_no_answer_unless_the_gateway_still_takes_websockets() {
        for (status, expected) in
            [(200, true), (404, true), (403, false), (429, false), (502, false)]
        {
            assert_eq!(is_answered("http", status, false).await, expected, "{status}");
            assert_eq!(is_answered("ws", status, false).await, expected, "{status}");
        }
        assert!(is_answered("ws", 403, true).await);
    }
}
