//! A connection to the cluster's gateway, with what lasts longer than its sessions.

use std::net::IpAddr;

use tokio_util::sync::CancellationToken;

use super::{
    admission::Refusal, bot_payload::Command, compression::Compression, frames::BotDisconnect,
    socket::BotSocket,
};
use crate::listener::Busy;
use crate::proxy::{
    GatewayPort, LastRefusal, StartId,
    supervised::{ClientOrigin, DispatchFile, OwnClient},
    traffic,
};
use apolo_base::log::{debug, warn};
use apolo_base::model::BotShard;
use apolo_consensus::state::claims::BotProcess;

/// What the server knows of a connection.
#[derive(Debug)]
pub(in crate::proxy) struct Accepted<'a> {
    pub(crate) compression: Compression,
    /// The URL at which the bot has reached the gateway.
    pub(crate) url: String,
    pub(crate) from: IpAddr,
    /// Set if this node has started the process, and the process has said so.
    pub(crate) start: Option<StartId>,
    pub(crate) origin: Option<ClientOrigin>,
    /// Whether the process will report when it is ready.
    pub(crate) is_starting: bool,
    /// Keeps the connection from being closed in favour of a new one.
    pub(crate) busy: &'a Busy,
    pub(crate) stop: &'a CancellationToken,
    pub(crate) refusals: &'a LastRefusal,
}

/// A connection, from its handshake to its end.
pub(in crate::proxy) struct GatewayConnection<'a> {
    pub(crate) gateway: &'a GatewayPort,
    pub(crate) socket: BotSocket,
    pub(crate) accepted: Accepted<'a>,
    pub(crate) dispatched: Option<DispatchFile>,
    /// Commands that have come before the session.
    pub(crate) commands: Vec<Command>,
    /// The bot shard that the process has asked for, until it has the claim.
    pub(crate) wanted: Option<BotShard>,
    /// Set if the scripts have named its start and its origin.
    pub(crate) client: Option<OwnClient>,
}

impl GatewayConnection<'_> {
    /// Logs and remembers why a bot was refused, because its library may not show the reason.
    pub(in crate::proxy) fn refused(
        &self,
        Refusal { code, reason, advice }: Refusal,
    ) -> BotDisconnect {
        warn!(code, "a bot was refused: {advice}");
        self.accepted.refusals.note(&advice);
        BotDisconnect::Refused(code, reason)
    }

    /// Whether this is a good moment to take the claim from another client of the start. Its calls would end.
    pub(in crate::proxy) fn may_displace(&self, process: &BotProcess) -> bool {
        let gateway = self.gateway;
        let wanted = process.bot_shard;
        let claims = gateway.relay.claims();
        matches!(gateway.can_serve(process), Ok(true))
            && !gateway.supervised.is_superseded(self.accepted.start, wanted, &claims)
            && claims.rivals(wanted).all(|rival| rival.calls.is_empty())
    }

    /// Ends the connection. Tells the bot why, unless it has ended it itself.
    pub(in crate::proxy) async fn close(&mut self, end: &BotDisconnect) {
        debug!(?end, "a bot's connection ends");
        match *end {
            BotDisconnect::Done | BotDisconnect::Gone => self.socket.disconnect(),
            BotDisconnect::Stopping => {
                self.socket.close(4000, "this node can't serve the bot now").await
            }
            BotDisconnect::Refused(code, reason) => {
                traffic::refused(reason);
                self.socket.close(code, reason).await;
            }
        }
    }
}
