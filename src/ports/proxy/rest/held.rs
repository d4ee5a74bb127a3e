//! Connects held commands with the bot's requests, and with Discord.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Either, Full, Limited};
use hyper::body::Incoming;
use reqwest::Body;
use serde_json::json;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use url::Url;

use super::{Rest, RestPort, body::ForwardedBody, route::segments};
use apolo_base::model::Token;
use apolo_discord::gateway::RefusedUrl;
use apolo_shards::held::{DiscordSender, HeldCommands};

/// The largest answer that is read. It is one message.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

impl Rest {
    /// Answers a request with the token of a held command.
    pub(super) async fn answer_held(&self, request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let segments = segments(&head.uri);
        let body = Body::wrap(ForwardedBody::new(body));
        HeldCommands::answer(self.port.held.as_ref(), &head, &segments, body).await.map(Body::from)
    }
}

/// Sends the requests about held commands to the API at `api`.
///
/// # Errors
///
/// If tokens must not be sent to `api`.
pub fn discord_sender(
    api: &Url,
    token: Token,
    port: RestPort,
) -> Result<DiscordSender, RefusedUrl> {
    let (_, is_member) = watch::channel(true);
    let rest = Arc::new(Rest::new(api, token, is_member, port, CancellationToken::new())?);
    Ok(Box::new(move |request| {
        exchange(Arc::clone(&rest), request)
            .map(|result| result.unwrap_or_else(|why| no_answer(&why)))
            .boxed()
    }))
}

async fn exchange(rest: Arc<Rest>, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
    let request = request.map(|body| Either::Right(Full::new(body)));
    let (head, body) = rest.send(request).await.map_err(|error| error.to_string())?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    Ok(Response::from_parts(head, body.map_err(|error| error.to_string())?.to_bytes()))
}

fn no_answer(why: &str) -> Response<Bytes> {
    let body = json!({ "message": format!("502: {why}"), "code": 0 });
    let mut response = Response::new(Bytes::from(body.to_string()));
    *response.status_mut() = StatusCode::BAD_GATEWAY;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
