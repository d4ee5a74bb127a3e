//! The cluster's certificate authority, and this node's certificate.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio_util::sync::CancellationToken;

use crate::app::node::NodeError;
use apolo_base::config::Config;
use apolo_base::log::info;
use apolo_base::model::{NodeId, UnixMillis, text};
use apolo_consensus::cluster::Candidates;
use apolo_consensus::invite::CertificateRenewer;
use apolo_consensus::transport::{
    AuthorityError, CertificateAuthority, CertificateIdentity, CertificateRenewal, Credentials,
    JoinToken, JoinTokenError, StoredCertificate, Transport, renew,
};

/// The directory within the data directory where a node creates its own CA, if none is configured.
const OWN: &str = "ca";

/// The longest token file. A token has about 110 bytes, so a longer file is the wrong one.
const TOKEN_BYTES_MAX: u64 = 4096;

/// How a node can authenticate when it starts.
#[derive(Debug)]
pub(super) enum Trust {
    /// It has the CA's key or a certificate.
    Proof(Proof),
    /// It has a join token, with which it can get a certificate.
    Invited(Box<JoinToken>),
    /// Its certificate has expired. A member may renew it, or accept the token if there is one.
    Expired(Box<StoredCertificate>, Option<Box<JoinToken>>),
}

/// What a node authenticates with.
#[derive(Debug)]
pub(super) enum Proof {
    /// It has the CA's key, and issues its own certificates.
    Authority(LocalAuthority),
    /// It was given a certificate by a member.
    Given(Box<StoredCertificate>),
}

/// The certificate authority of this node's cluster, with its key.
#[derive(Clone, Debug)]
pub(super) struct LocalAuthority {
    directory: PathBuf,
    authority: Arc<CertificateAuthority>,
}

impl Trust {
    /// Finds the node's credentials, in this order:
    ///
    /// 1. the configured CA, or the one that this node has created before,
    /// 2. a stored certificate,
    /// 3. a join token,
    /// 4. a new CA of its own, which other nodes can use too.
    ///
    /// `new` says that the node has never been part of a cluster. If the creation of its CA was interrupted, it may
    /// then create another one, because no other node relies on the first.
    pub(in crate::app::node) fn open(
        config: &Config,
        node: NodeId,
        new: bool,
    ) -> Result<Self, NodeError> {
        let own = config.data_dir.join(OWN);
        match &config.ca_dir {
            Some(directory) => return LocalAuthority::load(directory).map(Self::with_authority),
            None if CertificateAuthority::is_in(&own) => {
                return LocalAuthority::load(&own).map(Self::with_authority);
            }
            None => {}
        }
        match (given(config, node)?, &config.join_token_file) {
            (Some(Ok(kept)), path) if has_expired(&kept)? => {
                // The file of a token that was used long ago may be gone.
                let token = path.as_deref().and_then(|path| {
                    token(path).inspect_err(|error| info!(%error, "no join token can be used")).ok()
                });
                Ok(Self::Expired(Box::new(kept), token.map(Box::new)))
            }
            (Some(Ok(kept)), _) => Ok(Self::Proof(Proof::Given(Box::new(kept)))),
            (_, Some(path)) => Ok(Self::Invited(Box::new(token(path)?))),
            (Some(Err(useless)), None) => Err(useless),
            // Other nodes may rely on the existing CA, so it is not replaced. The error names the missing file.
            (None, None) if own.exists() && !new => {
                LocalAuthority::load(&own).map(Self::with_authority)
            }
            (None, None) => LocalAuthority::make(&own).map(Self::with_authority),
        }
    }

    const fn with_authority(authority: LocalAuthority) -> Self {
        Self::Proof(Proof::Authority(authority))
    }
}

impl Proof {
    /// The directory of the CA, if this node has its key. The files may be replaced while the node runs.
    pub(in crate::app::node) fn directory(&self) -> Option<PathBuf> {
        match self {
            Self::Authority(authority) => Some(authority.directory.clone()),
            Self::Given(_) => None,
        }
    }

    /// The credentials to connect as `identity`.
    pub(in crate::app::node) fn credentials(
        &self,
        identity: &CertificateIdentity,
    ) -> Result<Arc<Credentials>, NodeError> {
        match self {
            Self::Authority(authority) => authority.credentials(identity),
            Self::Given(kept) => kept.credentials().map_err(|source| NodeError::Leaf { source }),
        }
    }

    /// Renews the certificate before it expires. Also starts to trust a new CA when its files appear, or when a member
    /// with these files passes it on.
    pub(super) async fn look_after(
        self,
        credentials: Arc<Credentials>,
        transport: Transport,
        (data_dir, candidates): (PathBuf, Candidates),
        stop: CancellationToken,
    ) {
        match self {
            Self::Authority(authority) => authority.look_after(credentials, stop).await,
            Self::Given(kept) => {
                let mut renewer = CertificateRenewer::new(transport, credentials, *kept, data_dir);
                renewer.candidates = Some(candidates);
                renewer.run(stop).await;
            }
        }
    }
}

impl LocalAuthority {
    fn load(directory: &Path) -> Result<Self, NodeError> {
        let authority = CertificateAuthority::load(directory, UnixMillis::now());
        let authority = authority.map_err(|source| failed(directory, source))?;
        Ok(Self { directory: directory.to_owned(), authority: Arc::new(authority) })
    }

    fn make(directory: &Path) -> Result<Self, NodeError> {
        CertificateAuthority::create_anew(directory, UnixMillis::now())
            .map_err(|source| failed(directory, source))?;
        info!(directory = %directory.display(), "created a certificate authority for this cluster; other nodes join with a copy of it, or with a join token");
        Self::load(directory)
    }

    /// Renews a certificate of [`credentials`](Self::credentials) before it expires. If the clock was wrong when it was
    /// issued, it is renewed as soon as the clock is right.
    pub(super) async fn look_after(&self, credentials: Arc<Credentials>, stop: CancellationToken) {
        renew(CertificateRenewal::new(self.directory.clone()), credentials, stop).await;
    }

    /// Issues a new certificate for `identity`.
    pub(in crate::app::node) fn credentials(
        &self,
        identity: &CertificateIdentity,
    ) -> Result<Arc<Credentials>, NodeError> {
        let minted = Credentials::from_authority(&self.authority, identity, UnixMillis::now());
        minted.map_err(|source| failed(&self.directory, source))
    }
}

/// Whether a data directory contains a CA or a certificate.
#[must_use]
pub fn has_proof(data_dir: &Path) -> bool {
    CertificateAuthority::is_in(&data_dir.join(OWN)) || StoredCertificate::path(data_dir).exists()
}

fn failed(directory: &Path, source: AuthorityError) -> NodeError {
    NodeError::Authority { directory: directory.to_owned(), source }
}

/// The stored certificate. The inner error says why it can't be used any more.
fn given(
    config: &Config,
    node: NodeId,
) -> Result<Option<Result<StoredCertificate, NodeError>>, NodeError> {
    let directory = &config.data_dir;
    let unusable = |source| NodeError::Leaf { source };
    let Some(kept) = StoredCertificate::load(directory).map_err(unusable)? else { return Ok(None) };
    if kept.identity().node != node {
        return Ok(Some(Err(useless(
            config,
            "this certificate belongs to a node that has lost its data",
        ))));
    }
    Ok(Some(Ok(kept)))
}

fn has_expired(kept: &StoredCertificate) -> Result<bool, NodeError> {
    let credentials = kept.credentials().map_err(|source| NodeError::Leaf { source })?;
    Ok(credentials.validity().1 <= UnixMillis::now())
}

pub(super) fn useless(config: &Config, problem: &str) -> NodeError {
    NodeError::LeafUseless {
        path: StoredCertificate::path(&config.data_dir),
        problem: problem.to_owned(),
        name: config.name.clone(),
    }
}

fn token(path: &Path) -> Result<JoinToken, NodeError> {
    let wrong = |problem: String| NodeError::JoinToken { path: path.to_owned(), problem };
    let text = text::read(path, TOKEN_BYTES_MAX);
    let text = text.map_err(|reason| wrong(format!("it can't be read: {reason}")))?;
    text::trimmed(&text).parse().map_err(|error: JoinTokenError| wrong(error.to_string()))
}
