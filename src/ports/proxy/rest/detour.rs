//! Carries one REST request to another node, which sends it to Discord, and carries the answer back.
//!
//! Each direction has a head, then the body in frames, then the end of the stream. The request has its permit already,
//! and the first node counts it. The bot's token does not travel: the other node adds its own.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{BoxStream, try_unfold},
};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header::AUTHORIZATION};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame};
use reqwest::Body;
use serde::{Deserialize, Serialize};
use url::Url;

use super::{
    body::{BodyError, ForwardedBody, RequestBody},
    forward::{Forward, ForwardError},
    route::Route,
    way::Answer,
};
use crate::paths::{DiscordPath, Paths};
use apolo_base::codec;
use apolo_base::model::{Token, Unpoisoned as _};
use apolo_consensus::transport::{Stream, StreamError, StreamReceiver, StreamSender};
use apolo_discord::gateway::RefusedUrl;

const VERSION: u8 = 1;

/// Bodies are cut into frames of this size, so that other streams get their turn.
const FRAME_BYTES: usize = 64 * 1024;

/// The longest wait for the other node. The limits of bodies and of Discord's answer come first.
const WAIT_MAX: Duration = Duration::from_mins(10);

type Headers = Vec<(String, Vec<u8>)>;

#[derive(Deserialize, Serialize)]
struct RequestHead {
    method: String,
    /// The path with its query.
    target: String,
    headers: Headers,
    /// Whether the request had the bot's token.
    is_bot: bool,
    has_body: bool,
}

/// New variants are added at the end.
#[derive(Deserialize, Serialize)]
enum AnswerHead {
    Answered {
        status: u16,
        headers: Headers,
        has_body: bool,
    },
    /// The other node has no connection to Discord either. After any other failure, it resets the stream.
    Unsent,
}

/// Sends a request over a detour. `host` is Discord's, for errors.
pub(super) async fn send(
    Stream { mut sender, mut receiver, .. }: Stream,
    request: Request<ForwardedBody<RequestBody>>,
    is_bot: bool,
    host: String,
) -> Answer {
    let (mut parts, body) = request.into_parts();
    if is_bot {
        parts.headers.remove(AUTHORIZATION);
    }
    let head = RequestHead {
        method: parts.method.to_string(),
        target: parts.uri.to_string(),
        headers: listed(&parts.headers),
        is_bot,
        has_body: !body.is_end_stream(),
    };
    // Discord may answer before it has read the whole request.
    let first = tokio::select! {
        biased;
        Err(error) = write(&mut sender, codec::encode(VERSION, &head), body) => {
            return Err(ForwardError::Body(error.to_string()));
        }
        first = receiver.receive(WAIT_MAX) => first.ok().flatten(),
    };
    let answer = match first.and_then(|frame| codec::decode(VERSION, &frame).ok()) {
        Some(AnswerHead::Answered { status, headers, has_body }) => {
            let answer = Response::builder().status(status).body(read(receiver, has_body));
            answer.ok().zip(header_map(headers))
        }
        Some(AnswerHead::Unsent) => return Err(ForwardError::Unreachable(host)),
        None => None,
    };
    let (mut answer, headers) = answer.ok_or(ForwardError::Broken(host))?;
    *answer.headers_mut() = headers;
    Ok(answer)
}

/// Sends the requests of other nodes to the API at `api`.
///
/// # Errors
///
/// If the token must not be sent to `api`.
pub fn serve_rest_detours(paths: &Paths, api: &Url, token: Token) -> Result<(), RefusedUrl> {
    let server =
        Arc::new(DetourServer { forward: Forward::new(api)?, token, path: paths.api.clone() });
    paths.serve_api(move |stream| drop(tokio::spawn(Arc::clone(&server).serve(stream))));
    Ok(())
}

struct DetourServer {
    forward: Forward,
    token: Token,
    path: DiscordPath,
}

impl DetourServer {
    async fn serve(self: Arc<Self>, Stream { mut sender, mut receiver, .. }: Stream) -> Option<()> {
        // This node's path may be broken as well.
        self.path.check();
        let head = codec::decode(VERSION, &receiver.receive(WAIT_MAX).await.ok()??).ok()?;
        let request = self.request(head, receiver)?;
        let (head, body) = match self.forward.send(request).await {
            Ok(answer) => {
                let status = answer.status().as_u16();
                let headers = listed(answer.headers());
                let has_body = !answer.body().is_end_stream();
                (AnswerHead::Answered { status, headers, has_body }, answer.into_body())
            }
            Err(ForwardError::Unreachable(_)) => (AnswerHead::Unsent, empty()),
            Err(_) => return None,
        };
        write(&mut sender, codec::encode(VERSION, &head), body).await.ok()
    }

    fn request(
        &self,
        head: RequestHead,
        rest: StreamReceiver,
    ) -> Option<Request<ForwardedBody<Body>>> {
        let request = Request::builder().method(head.method.as_str()).uri(head.target);
        let mut request = request.body(read(rest, head.has_body)).ok()?;
        *request.headers_mut() = header_map(head.headers)?;
        if head.is_bot {
            let mut value = HeaderValue::try_from(format!("Bot {}", self.token.expose())).ok()?;
            value.set_sensitive(true);
            request.headers_mut().insert(AUTHORIZATION, value);
        }
        (!matches!(Route::of(&request), Route::Unknown | Route::Ambiguous)).then_some(request)
    }
}

/// Fails only if the body does. If the stream fails, its other direction tells the outcome.
async fn write(
    sender: &mut StreamSender,
    head: Vec<u8>,
    mut body: impl HttpBody<Data = Bytes, Error = BodyError> + Unpin,
) -> Result<(), BodyError> {
    if sender.send(&head, WAIT_MAX).await.is_err() {
        return Ok(());
    }
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        for part in data.chunks(FRAME_BYTES) {
            if sender.send(part, WAIT_MAX).await.is_err() {
                return Ok(());
            }
        }
    }
    sender.finish();
    Ok(())
}

fn read(receiver: StreamReceiver, has_body: bool) -> ForwardedBody<Body> {
    if !has_body {
        return empty();
    }
    let frames = try_unfold(receiver, |mut receiver| async move {
        Ok(receiver.receive(WAIT_MAX).await?.map(|data| (Frame::data(data), receiver)))
    });
    ForwardedBody::new(Body::wrap(ReceivedBody(Mutex::new(frames.boxed()))))
}

fn empty() -> ForwardedBody<Body> {
    ForwardedBody::new(Body::from(Bytes::new()))
}

/// The lock only makes the body `Sync`, as the HTTP client requires.
struct ReceivedBody(Mutex<BoxStream<'static, Result<Frame<Bytes>, StreamError>>>);

impl HttpBody for ReceivedBody {
    type Data = Bytes;
    type Error = StreamError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StreamError>>> {
        self.0.lock().unpoisoned().poll_next_unpin(context)
    }
}

fn listed(headers: &HeaderMap) -> Headers {
    headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect()
}

fn header_map(headers: Headers) -> Option<HeaderMap> {
    let parsed = headers.into_iter().map(|(name, value)| {
        HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok())
    });
    parsed.collect()
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz_detour(bytes: &[u8]) {
    codec::fuzz::<RequestHead>(bytes);
    codec::fuzz::<AnswerHead>(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_bytes_that_other_versions_read() {
        let headers = || vec![("a".to_owned(), b"b".to_vec())];
        let method = "GET".to_owned();
        let target = "/".to_owned();
        let request =
            RequestHead { method, target, headers: headers(), is_bot: true, has_body: false };
        let answer = AnswerHead::Answered { status: 200, headers: headers(), has_body: true };

        assert_eq!(codec::encode(VERSION, &request), b"\x01\x03GET\x01/\x01\x01a\x01b\x01\x00");
        assert_eq!(codec::encode(VERSION, &answer), b"\x01\x00\xc8\x01\x01\x01a\x01b\x01");
        assert_eq!(codec::encode(VERSION, &AnswerHead::Unsent), [1, 1]);
    }
}
