//! Restores a backup over the same data. Whether the restore is completed or not, no key may change.

use std::{io, net::SocketAddr, time::Duration};

use apolo::{
    backup::read,
    state::kv::{RestoreId, RestorePlan, Restored},
};
use harness::{http::request, nodes::API_TOKEN};
use tokio::time::{sleep, timeout};

use super::super::linear::connection::Connection;

/// The time limit of a restore, which includes the kills during it.
const WITHIN: Duration = Duration::from_secs(40);

/// The time limit of a request.
const ANSWER_WITHIN: Duration = Duration::from_secs(12);

const BACK_OFF: Duration = Duration::from_millis(20);

/// Makes a backup and restores it. Returns whether the restore was completed.
pub(super) async fn restore(nodes: &[SocketAddr], id: u64) -> bool {
    let restoring = async {
        let backup = until(nodes, take).await;
        let Ok(backup) = read(&backup) else { return false };
        let plan = RestorePlan {
            id: RestoreId(id),
            revision: backup.header.revision,
            seed: backup.seed,
            digest: backup.digest,
            chunks: u32::try_from(backup.chunks.len()).unwrap_or(u32::MAX),
            keys: backup.header.counts.keys(),
            replace: true,
            within_ms: u64::try_from(WITHIN.as_millis()).unwrap_or(u64::MAX),
        };
        let Ok(plan) = serde_json::to_vec(&plan) else { return false };
        let mut steps = vec![("restore".to_owned(), &plan[..])];
        let chunks = backup.chunks.iter().enumerate();
        steps.extend(chunks.map(|(nth, chunk)| (format!("restore/{id}/{nth}"), *chunk)));
        steps.push((format!("restore/{id}/finish"), &[]));
        let mut done = None;
        for (path, body) in &steps {
            // A refusal is final. For example, the time limit of the restore may be over.
            let Some(answer) = until(nodes, |node| step(node, path, body)).await else {
                return false;
            };
            done = answer;
        }
        done.is_some()
    };
    timeout(WITHIN, restoring).await.unwrap_or(false)
}

/// Sends a request to one node after another until one answers.
async fn until<T, F>(nodes: &[SocketAddr], ask: impl Fn(SocketAddr) -> F) -> T
where
    F: Future<Output = io::Result<T>>,
{
    loop {
        for node in nodes {
            if let Ok(Ok(answer)) = timeout(ANSWER_WITHIN, ask(*node)).await {
                return answer;
            }
            sleep(BACK_OFF).await;
        }
    }
}

async fn take(node: SocketAddr) -> io::Result<Vec<u8>> {
    // With HTTP 1.0, the answer is not split into chunks.
    let text = format!("GET /api/v1/backup HTTP/1.0\r\nAuthorization: Bearer {API_TOKEN}\r\n\r\n");
    let failed = || io::Error::from(io::ErrorKind::InvalidData);
    let answer = request(node, &text).await.ok_or_else(failed)?;
    let body = answer.windows(4).position(|four| four == b"\r\n\r\n").ok_or_else(failed)? + 4;
    // If the node was killed meanwhile, the backup is incomplete.
    read(&answer[body..]).map_err(|_| failed())?;
    Ok(answer[body..].to_vec())
}

/// The result of a step. `None` if it was refused for good.
async fn step(node: SocketAddr, path: &str, body: &[u8]) -> io::Result<Option<Option<Restored>>> {
    let (status, answer) = Connection::open(node).await?.post(path, body).await?;
    match status {
        200 => Ok(Some(serde_json::from_slice(&answer)?)),
        400..500 => Ok(None),
        _ => Err(io::ErrorKind::NotConnected.into()),
    }
}
