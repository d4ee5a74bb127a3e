//! Chooses a request's way to Discord: directly, or through another node if this one does not reach the API.
//!
//! A request is sent at most once. It changes its way only if it has provably not left: connecting has failed, or its
//! body was never read. One that was written to a dead connection gets an error, and the bot's library decides.

use std::{pin::pin, time::Duration};

use http::{Request, Response};
use hyper::body::Body as _;
use reqwest::Body;
use tokio::time::{Instant, timeout};

use super::{
    Rest,
    body::{ForwardedBody, RequestBody, lend},
    detour,
    forward::{CONNECT_TIME_MAX, ForwardError},
};
use crate::paths::{Paths, Reach};

/// Discord usually answers sooner. With the probe's second, an interaction can still be answered in time.
const DOUBT_AFTER: Duration = Duration::from_millis(750);

/// How often a request that waits for its answer looks at the path.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// When a request is given up, if the path is lost and a second try would take a detour. One that was still connecting
/// has failed before that, and has taken the detour itself.
const ABANDON_AFTER: Duration = CONNECT_TIME_MAX.saturating_add(Duration::from_secs(1));

type BotRequest = Request<ForwardedBody<RequestBody>>;

pub(super) type Answer = Result<Response<ForwardedBody<Body>>, ForwardError>;

impl Rest {
    /// Returns Discord's answer.
    pub(super) async fn deliver(&self, mut request: BotRequest) -> Answer {
        let Some(paths) = self.port.paths.get() else { return self.forward.send(request).await };
        if !prefers_detour(paths) {
            match self.try_directly(paths, request).await {
                Ok(answer) => return answer,
                Err(unsent) => request = *unsent,
            }
        }
        match paths.detour_to_api().await {
            Some(stream) => {
                let is_bot = self.is_bot(request.headers());
                Box::pin(detour::send(stream, request, is_bot, self.forward.host())).await
            }
            None => self.forward.send(request).await,
        }
    }

    /// Gives the request back if it has not left, and another node may do better.
    async fn try_directly(
        &self,
        paths: &Paths,
        request: BotRequest,
    ) -> Result<Answer, Box<BotRequest>> {
        let (head, body) = request.into_parts();
        let has_body = !body.is_end_stream();
        let began = Instant::now();
        let (loan, lent) = lend(body);
        let mut sending =
            pin!(self.forward.send(Request::from_parts(head.clone(), ForwardedBody::new(lent))));
        let body = loop {
            if let Ok(answer) = timeout(LOOK_EVERY, &mut sending).await {
                let is_unsent = matches!(answer, Err(ForwardError::Unreachable(_)));
                if is_unsent || matches!(answer, Err(ForwardError::Broken(_))) {
                    paths.api.doubt();
                }
                if is_unsent
                    && paths.node_with_api().is_some()
                    && let Some(body) = loan.take()
                {
                    break body;
                }
                return Ok(answer);
            }
            if began.elapsed() >= DOUBT_AFTER {
                paths.api.doubt();
            }
            if prefers_detour(paths) {
                if has_body && let Some(body) = loan.take() {
                    break body;
                }
                if began.elapsed() >= ABANDON_AFTER && paths.api.reach() == Reach::Lost {
                    return Ok(Err(ForwardError::Broken(self.forward.host())));
                }
            }
        };
        Err(Box::new(Request::from_parts(head, body)))
    }
}

fn prefers_detour(paths: &Paths) -> bool {
    paths.api.reach().is_failing() && paths.node_with_api().is_some()
}
