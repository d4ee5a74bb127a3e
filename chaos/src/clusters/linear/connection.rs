//! An HTTP connection to a node's key-value API, which is kept open.

use std::{io, net::SocketAddr};

use apolo::{
    http::{KvDone, KvRequest, KvRow},
    kv::KvRefusal,
};
use harness::nodes::API_TOKEN;
use serde::{Deserialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufStream},
    net::TcpStream,
};

use crate::linear::{Answer, Ask, Held, Row};

/// The maximum size of an answer. The clients of these tests get smaller ones.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// What an answer says about the operation.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum OperationResult {
    /// It was carried out, with this result.
    Done(Answer),
    /// It was certainly not carried out.
    Nothing,
    /// The node does not know.
    Unknown,
}

#[derive(Debug)]
pub(in crate::clusters) struct Connection(BufStream<TcpStream>);

impl Connection {
    pub(in crate::clusters) async fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufStream::new(stream)))
    }

    /// Sends a request for key-value data, and returns the status and the body. After an error, the connection can't be
    /// used any more.
    pub(in crate::clusters) async fn ask(
        &mut self,
        request: &KvRequest,
    ) -> io::Result<(u16, Vec<u8>)> {
        self.post("kv", &serde_json::to_vec(request)?).await
    }

    /// Like [`Self::ask`], for any POST request.
    pub(in crate::clusters) async fn post(
        &mut self,
        path: &str,
        body: &[u8],
    ) -> io::Result<(u16, Vec<u8>)> {
        let head = format!(
            "POST /api/v1/{path} HTTP/1.1\r\nHost: apolo\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\nAuthorization: Bearer {API_TOKEN}\r\n\r\n",
            body.len()
        );
        self.0.write_all(head.as_bytes()).await?;
        self.0.write_all(body).await?;
        self.0.flush().await?;
        let malformed = || io::Error::from(io::ErrorKind::InvalidData);
        let status = self.line().await?;
        let status = status.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status = status.ok_or_else(malformed)?;
        let mut length = None;
        loop {
            let line = self.line().await?.to_ascii_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().ok();
            }
        }
        let length: usize =
            length.filter(|length| *length <= BODY_BYTES_MAX).ok_or_else(malformed)?;
        let mut body = vec![0; length];
        self.0.read_exact(&mut body).await?;
        Ok((status, body))
    }

    async fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.0.read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(line.trim_end().to_owned())
    }
}

/// Interprets an answer literally. An answer that can't be understood is an error, so that none is ignored by mistake.
pub(super) fn understand(ask: &Ask, status: u16, body: &[u8]) -> io::Result<OperationResult> {
    let understood = match status {
        200 => done(ask, body).map(OperationResult::Done),
        409 => problem(body).and_then(|why| conflict(&why)),
        503 => problem(body).map(|_| OperationResult::Nothing),
        504 => problem(body).map(|_| OperationResult::Unknown),
        _ => None,
    };
    understood.ok_or_else(|| {
        let body = String::from_utf8_lossy(body);
        io::Error::other(format!("{ask:?} was answered with {status} {body}"))
    })
}

fn done(ask: &Ask, body: &[u8]) -> Option<Answer> {
    Some(match ask {
        Ask::Get => Answer::Row(match parse::<Option<KvRow>>(body)? {
            None => None,
            Some(row) => Some(self::row(row)?),
        }),
        Ask::Put { .. } => Answer::Put { revision: parse::<KvDone>(body)?.revision? },
        Ask::Delete { .. } => Answer::Deleted { revision: parse::<KvDone>(body)?.revision },
        Ask::Increment { .. } => {
            let done: KvDone = parse(body)?;
            Answer::Counted { revision: done.revision?, number: done.number? }
        }
    })
}

fn row(row: KvRow) -> Option<Row> {
    let held = match (row.value, row.number) {
        (Some(value), None) => Held::Text(String::from_utf8(value.bytes()?).ok()?),
        (None, Some(number)) => Held::Number(number),
        _ => return None,
    };
    Some(Row { held, created: row.created, modified: row.modified })
}

fn conflict(why: &str) -> Option<OperationResult> {
    if why == KvRefusal::Overtaken.to_string() {
        return Some(OperationResult::Nothing);
    }
    let digits = |c: char| c.is_ascii_digit();
    let number = why.split(|c| !digits(c)).find(|part| !part.is_empty());
    let current = number.and_then(|number| number.parse().ok());
    let mismatch = KvRefusal::Mismatch { current }.to_string();
    (why == mismatch).then_some(OperationResult::Done(Answer::Mismatch { current }))
}

fn problem(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Problem {
        error: String,
    }
    parse::<Problem>(body).map(|problem| problem.error)
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    serde_json::from_slice(body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::linear::Expected;

    fn understood(ask: &Ask, status: u16, body: &str) -> Option<OperationResult> {
        understand(ask, status, body.as_bytes()).ok()
    }

    #[test]
    fn an_http_answer_is_mapped_to_its_operation_result() {
        let put = Ask::Put { value: "a".to_owned(), expected: Expected::Absent };
        let problem = |error: String| format!(r#"{{"error":{:?}}}"#, error);
        let mismatch = |current| problem(KvRefusal::Mismatch { current }.to_string());

        for current in [Some(17), None] {
            let said = OperationResult::Done(Answer::Mismatch { current });
            assert_eq!(understood(&put, 409, &mismatch(current)), Some(said));
        }
        let done = OperationResult::Done(Answer::Put { revision: 5 });
        let body = r#"{"revision":5,"number":null,"token":null}"#;
        assert_eq!(understood(&put, 200, body), Some(done));
        for (status, said) in [(503, OperationResult::Nothing), (504, OperationResult::Unknown)] {
            let words = problem("whatever it says".to_owned());
            assert_eq!(understood(&put, status, &words), Some(said));
        }
        assert_eq!(
            understood(&Ask::Get, 200, "null"),
            Some(OperationResult::Done(Answer::Row(None)))
        );
    }

    #[test]
    fn an_answer_that_says_something_else_is_an_error() {
        let put = Ask::Put { value: "a".to_owned(), expected: Expected::Anything };

        for (status, body) in [
            (200, r#"{"revision":null,"number":null,"token":null}"#),
            (200, "null"),
            (409, r#"{"error":"no"}"#),
            (400, r#"{"error":"no"}"#),
            (503, "no"),
        ] {
            assert_eq!(understood(&put, status, body), None, "{status} {body}");
        }
    }
}
