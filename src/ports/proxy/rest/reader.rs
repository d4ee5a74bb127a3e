//! The node's own requests to Discord. They take the same permits and detours as the bot's.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Either, Empty, Limited};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use url::Url;

use super::{Rest, RestPort};
use crate::base::model::Token;
use crate::discord::gateway::RefusedUrl;
use crate::shards::lookup::DiscordReader;

/// The largest answer that is read. A member with all roles has some kilobytes.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// Reads from the API at `api`.
///
/// # Errors
///
/// If the token must not be sent to `api`.
pub(crate) fn discord_reader(
    api: &Url,
    token: Token,
    port: RestPort,
) -> Result<DiscordReader, RefusedUrl> {
    let (_, is_member) = watch::channel(true);
    let rest = Arc::new(Rest::new(api, token, is_member, port, CancellationToken::new())?);
    Ok(Box::new(move |path| read(Arc::clone(&rest), path).boxed()))
}

async fn read(rest: Arc<Rest>, path: String) -> Result<(StatusCode, Bytes), String> {
    let token = HeaderValue::try_from(format!("Bot {}", rest.token.expose()));
    let mut token = token.expect("a token is printable");
    token.set_sensitive(true);
    let request = Request::get(format!("/api/v10/{path}")).header(header::AUTHORIZATION, token);
    let request = request.body(Either::Right(Empty::new())).map_err(|it| it.to_string())?;
    let (head, body) = rest.send(request).await.map_err(|it| it.to_string())?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    Ok((head.status, body.map_err(|it| it.to_string())?.to_bytes()))
}
