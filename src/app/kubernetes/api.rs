//! The only request to the Kubernetes API: `GET /apis/apps/v1/namespaces/NAMESPACE/statefulsets/NAME`.

use std::{
    fs,
    io::{self, ErrorKind},
    path::PathBuf,
    time::Duration,
};

use reqwest::{Certificate, Client, Response, redirect::Policy};
use thiserror::Error;

use super::{Pod, StatefulSet};

/// How long the answer may take. The rest of the pod's termination grace period is needed to hand off its shards.
const ASK_WITHIN: Duration = Duration::from_secs(2);

/// The largest answer that is read. A StatefulSet with all its annotations takes some kilobytes.
const BODY_MAX: usize = 1_024 * 1_024;

/// Why it is not known whether the pod will come back.
#[derive(Debug, Error)]
pub enum Problem {
    /// One of the credential files can't be read.
    #[error("{path} can't be read: {source}", path = path.display())]
    Rights {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// `ca.crt` contains no certificate.
    #[error("{path} has no certificate in it", path = path.display())]
    Authority {
        /// The file.
        path: PathBuf,
    },
    /// There was no answer.
    #[error(
        "{url} does not answer: {reason}; check that the NetworkPolicy lets the pod reach the API server"
    )]
    Unreachable {
        /// The URL of the request.
        url: String,
        /// The reason.
        reason: String,
    },
    /// The pod's credentials do not allow this request.
    #[error(
        "{url} answers {status}; the pod's ServiceAccount needs permission to get this StatefulSet (deploy/kubernetes/components/scale-in-order)"
    )]
    Forbidden {
        /// The URL of the request.
        url: String,
        /// The HTTP status: 401 or 403.
        status: u16,
    },
    /// The answer was an error.
    #[error("{url} answers {status}")]
    Refused {
        /// The URL of the request.
        url: String,
        /// The HTTP status.
        status: u16,
    },
    /// The token would be sent unencrypted.
    #[error("{url} is not https, which is only allowed for an address on this machine")]
    Clear {
        /// The URL of the request.
        url: String,
    },
    /// The answer is not a StatefulSet that this version can read.
    #[error("{url} did not answer with a StatefulSet of apps/v1")]
    Malformed {
        /// The URL of the request.
        url: String,
    },
}

/// The pod's StatefulSet. `None` if the pod has no credentials, or if the StatefulSet was deleted.
pub(super) async fn stateful_set(pod: &Pod) -> Result<Option<StatefulSet>, Problem> {
    let Some(token) = read(pod, "token")? else { return Ok(None) };
    let namespace = read(pod, "namespace")?.unwrap_or_else(|| "default".to_owned());
    let url = format!(
        "{}/apis/apps/v1/namespaces/{}/statefulsets/{}",
        pod.api.as_str().trim_end_matches('/'),
        namespace.trim(),
        pod.set,
    );
    let unreachable =
        |error: reqwest::Error| Problem::Unreachable { url: url.clone(), reason: chain(&error) };
    let loopback = matches!(pod.api.host_str(), Some("127.0.0.1" | "[::1]" | "localhost"));
    if pod.api.scheme() != "https" && !loopback {
        return Err(Problem::Clear { url });
    }
    let client = client(pod)?;
    let mut answer =
        client.get(&url).bearer_auth(token.trim()).send().await.map_err(unreachable)?;
    match answer.status().as_u16() {
        200 => {}
        // The StatefulSet was deleted with all its pods, so the whole cluster stops.
        404 => return Ok(None),
        status @ (401 | 403) => return Err(Problem::Forbidden { url, status }),
        status => return Err(Problem::Refused { url, status }),
    }
    let body = body(&mut answer).await.map_err(unreachable)?;
    serde_json::from_slice(&body).map(Some).map_err(|_| Problem::Malformed { url })
}

fn client(pod: &Pod) -> Result<Client, Problem> {
    let path = pod.rights.join("ca.crt");
    let authority = || Problem::Authority { path: path.clone() };
    // No proxy and no redirects, so that the token is sent only to the API server.
    let mut client = Client::builder()
        .no_proxy()
        .redirect(Policy::none())
        .tls_built_in_root_certs(false)
        .timeout(ASK_WITHIN);
    if let Some(pem) = read(pod, "ca.crt")? {
        let bundle = Certificate::from_pem_bundle(pem.as_bytes()).map_err(|_| authority())?;
        if bundle.is_empty() {
            return Err(authority());
        }
        client = bundle.into_iter().fold(client, |client, one| client.add_root_certificate(one));
    }
    client.build().map_err(|_| authority())
}

/// Reads the body. If it is larger than [`BODY_MAX`], the rest is dropped, and parsing it as JSON fails.
async fn body(answer: &mut Response) -> reqwest::Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) = answer.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() > BODY_MAX {
            break;
        }
    }
    Ok(body)
}

fn read(pod: &Pod, name: &str) -> Result<Option<String>, Problem> {
    let path = pod.rights.join(name);
    match fs::read_to_string(&path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Problem::Rights { path, source }),
    }
}

/// The innermost cause of an error. The outer message alone ("error sending request") does not say what went wrong.
fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    let last = causes.last();
    last.map_or_else(|| error.to_string(), ToString::to_string)
}
