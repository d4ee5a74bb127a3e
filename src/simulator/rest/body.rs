//! Reads a request's body: JSON, or a form in either encoding.

use axum::{
    body::Bytes,
    extract::{FromRequest, Request},
    http::{HeaderMap, header},
    response::{IntoResponse as _, Response},
};
use memchr::memmem;
use serde_json::{Map, Value};

use super::malformed;

/// What a request has sent.
#[derive(Debug, Default)]
pub(super) struct Sent {
    pub json: Value,
    /// The names and sizes of uploaded files.
    pub files: Vec<(String, usize)>,
}

impl<S: Send + Sync> FromRequest<S> for Sent {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let headers = request.headers().clone();
        let bytes = Bytes::from_request(request, state)
            .await
            .map_err(|rejection| rejection.into_response())?;
        Self::read(&headers, &bytes).ok_or_else(malformed)
    }
}

impl Sent {
    pub(super) fn read(headers: &HeaderMap, bytes: &[u8]) -> Option<Self> {
        let kind =
            headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or("");
        let mut fields = Map::new();
        let mut files = Vec::new();
        if let Some((_, boundary)) = kind.split_once("boundary=") {
            let boundary = format!("--{}", boundary.split(';').next()?.trim_matches('"'));
            let starts: Vec<usize> = memmem::find_iter(bytes, boundary.as_bytes()).collect();
            for part in starts.windows(2).map(|ends| &bytes[ends[0] + boundary.len()..ends[1]]) {
                let Some(end) = memmem::find(part, b"\r\n\r\n") else { continue };
                let head = String::from_utf8_lossy(&part[..end]);
                let data = part[end + 4..].strip_suffix(b"\r\n").unwrap_or_default();
                let name = parameter(&head, "name=").unwrap_or_default();
                match parameter(&head, "filename=") {
                    Some(file) if name != "payload_json" => files.push((file, data.len())),
                    _ => drop(fields.insert(name, String::from_utf8_lossy(data).into())),
                }
            }
        } else if let Ok(json) = serde_json::from_slice(bytes) {
            // curl calls its JSON a form.
            return Some(Self { json, files });
        } else if kind.starts_with("application/x-www-form-urlencoded") {
            let pairs = url::form_urlencoded::parse(bytes);
            fields.extend(pairs.map(|(name, value)| (name.into_owned(), value.into())));
        } else if !bytes.is_empty() {
            return None;
        }
        let json = match fields.get("payload_json") {
            Some(text) => serde_json::from_str(text.as_str()?).ok()?,
            None => fields.into(),
        };
        Some(Self { json, files })
    }
}

fn parameter(head: &str, key: &str) -> Option<String> {
    let value = head.split([';', '\r']).find_map(|pair| pair.trim().strip_prefix(key))?;
    Some(value.trim_matches('"').to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_form_with_files_is_read_like_json() {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, "multipart/form-data; boundary=x-1".parse().unwrap());
        let form = concat!(
            "--x-1\r\nContent-Disposition: form-data; name=\"payload_json\"\r\n\r\n{\"content\":\"hi\"}\r\n",
            "--x-1\r\nContent-Disposition: form-data; name=\"files[0]\"; filename=\"a.txt\"\r\n\r\nabc\r\n--x-1--\r\n"
        );

        let sent = Sent::read(&headers, form.as_bytes()).unwrap();

        assert_eq!(sent.json, json!({ "content": "hi" }));
        assert_eq!(sent.files, [("a.txt".to_owned(), 3)]);
    }
}
