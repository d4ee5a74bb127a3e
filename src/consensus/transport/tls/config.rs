//! The rustls configurations for both sides of a connection.

use std::sync::Arc;

use rustls::{
    ClientConfig, ServerConfig, client::Resumption, server::NoServerSessionStorage, version::TLS13,
};

use crate::transport::counters::TransportCounters;
use apolo_base::model::{ClusterId, NodeId};

use super::{
    AuthorityError, CertificateIdentity, Credentials,
    credentials::{Resolver, provider},
    verify::Verifier,
};

/// The protocol's name in the TLS handshake (ALPN). It changes only if old nodes can't understand the new protocol.
const ALPN: &[u8] = b"apolo/1";

/// The server name that is used when the identity of the node at an address is not known yet.
pub(in crate::transport) const MEET: &str = "meet.apolo";

/// The server name of a member.
pub(in crate::transport) fn name_of(cluster: ClusterId, node: NodeId) -> String {
    CertificateIdentity::server(cluster, node).dns_name()
}

/// The accepting side. TLS sessions are never resumed, because that would skip the certificate checks. A full handshake
/// takes only 1.5 ms.
pub(in crate::transport) fn server(
    credentials: &Arc<Credentials>,
    counters: &Arc<TransportCounters>,
) -> Result<ServerConfig, AuthorityError> {
    let verifier =
        Arc::new(Verifier { credentials: credentials.clone(), counters: counters.clone() });
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(Resolver(credentials.clone())));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    // 0-RTT data could be replayed by an attacker.
    config.max_early_data_size = 0;
    Ok(config)
}

/// The dialling side.
pub(in crate::transport) fn client(
    credentials: &Arc<Credentials>,
    counters: &Arc<TransportCounters>,
) -> Result<ClientConfig, AuthorityError> {
    let verifier =
        Arc::new(Verifier { credentials: credentials.clone(), counters: counters.clone() });
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(Resolver(credentials.clone())));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    Ok(config)
}
