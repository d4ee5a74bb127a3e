//! Finds out whether Discord accepts this node's token.

use std::sync::Arc;

use tokio::sync::watch;

use apolo_discord::gateway::FatalClose;

/// The close code for a token that Discord does not accept.
const AUTHENTICATION_FAILED: FatalClose = FatalClose(4004);

/// Whether Discord accepts this node's token. Clones share it.
///
/// The token only counts as wrong if both the REST API and the gateway refuse it when the node starts. Then this node
/// ends, and the others continue.
///
/// - The API alone is not enough. A proxy may answer 401 too, and the node would give its sessions up for nothing.
/// - The gateway alone is not enough either. It can't tell a token that was reset, which must halt the whole cluster,
///   from one that is only wrong on this node.
#[derive(Clone, Debug, Default)]
pub struct TokenStanding(Arc<watch::Sender<TokenCheck>>);

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum TokenCheck {
    /// Nothing is known, or the API has accepted it.
    #[default]
    Nothing,
    /// The API refuses it.
    Doubted,
    /// The gateway refuses it too.
    Refused,
}

impl TokenStanding {
    /// Notes whether the API accepted the token.
    pub fn answered(&self, accepted: bool) {
        let now = if accepted { TokenCheck::Nothing } else { TokenCheck::Doubted };
        self.0.send_if_modified(|said| {
            let changes = *said != TokenCheck::Refused && *said != now;
            if changes {
                *said = now;
            }
            changes
        });
    }

    /// Notes a fatal close code. Returns true if it proves that this node's token is wrong. Then nothing else has to be
    /// done about the code.
    pub(super) fn closed(&self, fatal: FatalClose) -> bool {
        let refused = fatal == AUTHENTICATION_FAILED && *self.0.borrow() != TokenCheck::Nothing;
        if refused {
            self.0.send_replace(TokenCheck::Refused);
        }
        refused
    }

    /// Waits until the token is known to be wrong.
    pub async fn refused(&self) {
        // This can't fail, because `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|said| *said == TokenCheck::Refused).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_token_is_wrong_only_where_api_and_gateway_refuse_it() {
        let token = TokenStanding::default();
        assert!(!token.closed(AUTHENTICATION_FAILED), "it may have been reset");

        token.answered(false);
        assert!(!token.closed(FatalClose(4014)));
        assert_eq!(token.refused().now_or_never(), None, "the API alone is not believed");

        token.answered(true);
        assert!(!token.closed(AUTHENTICATION_FAILED));

        token.answered(false);
        assert!(token.closed(AUTHENTICATION_FAILED));
        assert_eq!(token.refused().now_or_never(), Some(()));
    }
}
