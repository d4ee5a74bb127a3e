//! Requests for key-value data.

use axum::{
    Json, Router,
    extract::rejection::JsonRejection,
    http::{HeaderName, StatusCode},
    response::{IntoResponse, Response},
    routing::post,
};

use super::{
    audit::ReadOnlyMarker,
    shared::{CallerContext, Shared, bounded, problem, refusal},
};
use crate::api::{KvAnswer, KvRequest, RequestError};

/// The maximum size of a request. It has room for a new and an expected value of 64 KiB each as hexadecimal digits, and
/// for their keys.
const BODY_BYTES_MAX: usize = 512 * 1024;

/// If a list is incomplete, this header has the value for `after` as JSON. The body contains only the list.
pub(super) const NEXT: HeaderName = HeaderName::from_static("apolo-next");

pub(super) fn routes() -> Router<Shared> {
    let routes = Router::new().route("/api/v1/kv", post(ask));
    bounded(routes, BODY_BYTES_MAX, StatusCode::BAD_REQUEST)
}

/// Reads or changes key-value data. Reading needs the same permission as changes.
async fn ask(
    (shared, kind, headers): CallerContext,
    request: Result<Json<KvRequest>, JsonRejection>,
) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    let answer = match request {
        Ok(Json(request)) => shared.0.source.operations().kv(request).await,
        Err(rejection) => Err(RequestError::Malformed(rejection.body_text())),
    };
    match answer {
        Ok(done @ KvAnswer::Done(_)) => Json(done).into_response(),
        Ok(read) => {
            let next = read.next().and_then(|next| ascii(&next).parse().ok());
            let mut response = Json(read).into_response();
            response.extensions_mut().insert(ReadOnlyMarker);
            response.headers_mut().extend(next.map(|next| (NEXT, next)));
            response
        }
        Err(why) => refused(why),
    }
}

/// JSON in which all characters are allowed in a header.
fn ascii(value: &serde_json::Value) -> String {
    let mut text = String::new();
    for c in value.to_string().chars() {
        match c {
            ' '..='~' => text.push(c),
            _ => c.encode_utf16(&mut [0; 2]).iter().for_each(|unit| {
                text.push_str(&format!("\\u{unit:04x}"));
            }),
        }
    }
    text
}

pub(super) fn refused(why: RequestError) -> Response {
    match why {
        RequestError::Malformed(why) => problem(StatusCode::BAD_REQUEST, &why),
        RequestError::Conflict(why) => problem(StatusCode::CONFLICT, &why),
        RequestError::Unavailable(why) => problem(StatusCode::SERVICE_UNAVAILABLE, &why),
        RequestError::InDoubt(why) => problem(StatusCode::GATEWAY_TIMEOUT, &why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{KvPage, KvScore};

    #[test]
    fn an_answer_that_is_not_all_says_how_to_go_on() {
        let score = |member: &str| KvScore { member: member.to_owned(), score: 5 };
        let page =
            |more| KvAnswer::Top(KvPage { rows: vec![score("a"), score("\u{1f600}\n")], more });

        let next = page(true).next().expect("there is more");

        assert_eq!(page(false).next(), None);
        let header = ascii(&next);
        assert_eq!(header, r#"{"member":"\ud83d\ude00\n","score":5}"#);
        assert_eq!(serde_json::from_str::<KvScore>(&header).unwrap(), score("\u{1f600}\n"));
        assert!(serde_json::to_value(page(true)).unwrap().is_array(), "as it ever was");
    }
}
