//! Reads from Discord's API for queries, with what the bot's own requests leave of its rate limits.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Either, Full, Limited};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use url::Url;

use super::{Rest, RestPort, limit::REFUSED};
use apolo_base::model::Token;
use apolo_discord::gateway::RefusedUrl;
use apolo_shards::lookup::DiscordReader;

/// How long a request asks for a permit. It does not wait in line, where the bot would be behind it.
const PERMIT_WITHIN: Duration = Duration::from_secs(5);

/// The pause between two attempts doubles from the first to the second, so that a flood costs little.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_millis(800);

/// The largest answer that is read. A member with all roles has some kilobytes.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// Reads from the API at `api`.
///
/// # Errors
///
/// If the token must not be sent to `api`.
pub fn discord_reader(
    api: &Url,
    token: Token,
    port: RestPort,
) -> Result<DiscordReader, RefusedUrl> {
    let (_, is_member) = watch::channel(true);
    let rest = Rest::new(api, token, is_member, port, CancellationToken::new())?;
    let rest = Arc::new(Rest { is_spare: true, ..rest });
    Ok(Box::new(move |path| read(Arc::clone(&rest), path).boxed()))
}

async fn read(rest: Arc<Rest>, path: String) -> Result<(StatusCode, Bytes), String> {
    let token = HeaderValue::try_from(format!("Bot {}", rest.token.expose()));
    let mut token = token.expect("a token is printable");
    token.set_sensitive(true);
    let deadline = Instant::now() + PERMIT_WITHIN;
    let mut pause = PAUSE_MIN;
    loop {
        let request =
            Request::get(format!("/api/v10/{path}")).header(header::AUTHORIZATION, token.clone());
        let request =
            request.body(Either::Right(Full::default())).map_err(|error| error.to_string())?;
        let (head, body) =
            rest.send(request).await.map_err(|error| error.to_string())?.into_parts();
        let Some(reason) = head.headers.get(REFUSED) else {
            let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
            return Ok((head.status, body.map_err(|error| error.to_string())?.to_bytes()));
        };
        if Instant::now() >= deadline {
            let reason = reason.to_str().unwrap_or_default();
            return Err(format!(
                "Discord's rate limit ({reason}) has no room for this query; the bot's own requests come first"
            ));
        }
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}
