//! A node's identity in a certificate, as a URI and as a DNS name.

use std::{fmt, str::FromStr};

use uuid::Uuid;

use apolo_base::model::{ClusterId, NodeId};

use super::PeerRefusal;

/// The role of a certificate's holder, which decides what it may do.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum CertificateRole {
    /// A member of the cluster.
    Server,
    /// A node that wants to become a member. It may only use the join protocol.
    Joiner,
}

impl CertificateRole {
    /// All roles.
    pub const ALL: [Self; 2] = [Self::Server, Self::Joiner];

    /// The role's name in the URI and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Joiner => "joiner",
        }
    }
}

/// The holder of a certificate.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct CertificateIdentity {
    /// The cluster. The nil UUID for a joining node that knows none yet.
    pub cluster: ClusterId,
    /// The role.
    pub role: CertificateRole,
    /// The node.
    pub node: NodeId,
}

impl CertificateIdentity {
    /// A member of `cluster`.
    #[must_use]
    pub const fn server(cluster: ClusterId, node: NodeId) -> Self {
        Self { cluster, role: CertificateRole::Server, node }
    }

    /// A node that is not a member of a cluster yet.
    #[must_use]
    pub const fn joiner(node: NodeId) -> Self {
        Self { cluster: ClusterId(Uuid::nil()), role: CertificateRole::Joiner, node }
    }

    /// The certificate's URI, `apolo://<cluster>/<role>/<node>`.
    #[must_use]
    pub fn uri(&self) -> String {
        self.to_string()
    }

    /// The certificate's DNS name. A dialling node expects this name, so it can't connect to the wrong node if an
    /// address now belongs to another one.
    #[must_use]
    pub fn dns_name(&self) -> String {
        format!("n-{}.{}.apolo", self.node, self.cluster)
    }
}

impl fmt::Display for CertificateIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "apolo://{}/{}/{}", self.cluster, self.role.as_str(), self.node)
    }
}

impl FromStr for CertificateIdentity {
    type Err = PeerRefusal;

    /// Accepts exactly the format that [`CertificateIdentity::uri`] writes, including case and leading zeros.
    fn from_str(text: &str) -> Result<Self, PeerRefusal> {
        let mut parts = text.strip_prefix("apolo://").ok_or(PeerRefusal::UriMalformed)?.split('/');
        let (Some(cluster), Some(role), Some(node), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(PeerRefusal::UriMalformed);
        };
        let role = CertificateRole::ALL
            .into_iter()
            .find(|known| known.as_str() == role)
            .ok_or(PeerRefusal::RoleUnknown)?;
        let cluster = Uuid::parse_str(cluster).map_err(|_| PeerRefusal::UriMalformed)?;
        let node = u64::from_str_radix(node, 16).map_err(|_| PeerRefusal::UriMalformed)?;
        let identity = Self { cluster: ClusterId(cluster), role, node: NodeId(node) };
        if identity.uri() == text { Ok(identity) } else { Err(PeerRefusal::UriMalformed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const URI: &str = "apolo://00000000-0000-0000-0000-0000000000aa/server/00000000000000ff";

    #[test]
    fn an_identity_reads_back_what_it_writes() {
        let identity: CertificateIdentity = URI.parse().unwrap();

        assert_eq!(identity.node, NodeId(0xff));
        assert_eq!(identity.role, CertificateRole::Server);
        assert_eq!(identity.uri(), URI);
        assert_eq!(
            identity.dns_name(),
            "n-00000000000000ff.00000000-0000-0000-0000-0000000000aa.apolo"
        );
    }

    #[test]
    fn nothing_but_the_exact_form_is_an_identity() {
        for wrong in [
            "",
            "apolo://",
            "https://00000000-0000-0000-0000-0000000000aa/server/00000000000000ff",
            "apolo://00000000-0000-0000-0000-0000000000aa/server/ff",
            "apolo://00000000-0000-0000-0000-0000000000aa/server/+0000000000000ff",
            "apolo://00000000-0000-0000-0000-0000000000aa/server/00000000000000FF",
            "apolo://00000000-0000-0000-0000-0000000000AA/server/00000000000000ff",
            "apolo://00000000-0000-0000-0000-0000000000aa/server/00000000000000ff/",
            "apolo://00000000-0000-0000-0000-0000000000aa/server/00000000000000ff?x",
            "apolo://*/server/00000000000000ff",
            "apolo://00000000-0000-0000-0000-0000000000aa//00000000000000ff",
        ] {
            assert!(wrong.parse::<CertificateIdentity>().is_err(), "{wrong}");
        }
        let admin = URI.replace("server", "admin");
        assert_eq!(admin.parse::<CertificateIdentity>(), Err(PeerRefusal::RoleUnknown));
    }
}
