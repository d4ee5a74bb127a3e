//! The body of a request with a message: JSON, or a form with files.

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, Method, Request, header};
use multer::{Multipart, parse_boundary};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::json::{read_object, write_value};

/// A part of a form, with its headers.
pub(super) type Upload = (HeaderMap, Bytes);

/// Returns the JSON object and the files. `None` if the body is malformed.
pub(super) async fn read(content_type: &str, bytes: Bytes) -> Option<(Value, Vec<Upload>)> {
    let mut fields = Map::new();
    let mut files = Vec::new();
    if let Ok(boundary) = parse_boundary(content_type) {
        let mut form = Multipart::new(stream::iter([Ok::<_, !>(bytes)]), boundary);
        while let Some(part) = form.next_field().await.ok()? {
            let name = part.name().unwrap_or_default().to_owned();
            if part.file_name().is_some() && name != "payload_json" {
                let headers = part.headers().clone();
                files.push((headers, part.bytes().await.ok()?));
            } else {
                fields.insert(name, part.text().await.ok()?.into());
            }
        }
    } else if content_type.starts_with("application/x-www-form-urlencoded") {
        let pairs = url::form_urlencoded::parse(&bytes);
        fields.extend(pairs.map(|(name, value)| (name.into_owned(), Value::from(value))));
    } else if !bytes.is_empty() {
        return Some((read_object(&bytes)?, files));
    }
    if let Some(Value::String(json)) = fields.remove("payload_json") {
        return Some((read_object(json.as_bytes())?, files));
    }
    Some((Value::Object(fields), files))
}

/// A request for this path below the API's root. With `null` as its JSON, it has no body.
pub(super) fn request(
    method: Method,
    path: &str,
    json: &Value,
    files: &[Upload],
) -> Request<Bytes> {
    let request = Request::builder().method(method).uri(format!("/api/v10/{path}"));
    let request = if json.is_null() {
        request.body(Bytes::new())
    } else if files.is_empty() {
        request
            .header(header::CONTENT_TYPE, "application/json")
            .body(Bytes::from(write_value(json)))
    } else {
        let boundary = Uuid::new_v4().simple().to_string();
        let content_type = format!("multipart/form-data; boundary={boundary}");
        request.header(header::CONTENT_TYPE, content_type).body(form(&boundary, json, files))
    };
    request.expect("the path has only numbers, fixed words and a checked token")
}

fn form(boundary: &str, json: &Value, files: &[Upload]) -> Bytes {
    let json = write_value(json);
    let mut form = format!(
        "--{boundary}\r\nContent-Disposition: form-data; name=\"payload_json\"\r\n\
         Content-Type: application/json\r\n\r\n{json}"
    )
    .into_bytes();
    for (headers, data) in files {
        form.extend_from_slice(format!("\r\n--{boundary}\r\n").as_bytes());
        for (name, value) in headers {
            let line: [&[u8]; 4] = [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"];
            form.extend_from_slice(&line.concat());
        }
        form.extend_from_slice(b"\r\n");
        form.extend_from_slice(data);
    }
    form.extend_from_slice(format!("\r\n--{boundary}--\r\n").as_bytes());
    form.into()
}
