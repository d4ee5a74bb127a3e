//! Decides who may make changes.

use subtle::ConstantTimeEq;

use apolo_base::model::Token;

/// How a request reached the node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ConnectionKind {
    /// Through the socket in the data directory, which only the directory's owner can open.
    Socket,
    /// Through the TCP port, which may be open to others.
    Tcp,
}

/// Why a change is refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum AccessRefusal {
    /// The node has no token, so it accepts no changes over TCP.
    NoToken,
    /// The request has no token, or a wrong one.
    WrongToken,
}

impl AccessRefusal {
    pub(super) const fn advice(self) -> &'static str {
        match self {
            Self::NoToken => {
                "this node has no APOLO_API_TOKEN, so it accepts this request only through its data directory: run the command beside the node with --data-dir, or set APOLO_API_TOKEN_FILE for both the node and the command"
            }
            Self::WrongToken => {
                "on this port, the request needs the node's APOLO_API_TOKEN: set it for the command too, or send it as `Authorization: Bearer …`"
            }
        }
    }
}

/// Checks whether a request may make changes. `authorization` is its `Authorization` header.
pub(super) fn check(
    kind: ConnectionKind,
    token: Option<&Token>,
    authorization: Option<&[u8]>,
) -> Result<(), AccessRefusal> {
    if kind == ConnectionKind::Socket {
        return Ok(());
    }
    let token = token.ok_or(AccessRefusal::NoToken)?;
    let shown = authorization.and_then(|header| header.strip_prefix(b"Bearer "));
    // The comparison takes constant time, so its duration reveals nothing about the token.
    match shown {
        Some(shown) if bool::from(shown.ct_eq(token.expose().as_bytes())) => Ok(()),
        _ => Err(AccessRefusal::WrongToken),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_needs_no_token_and_the_port_does() {
        let token = Token::parse("right").unwrap();
        let shown = |header: &'static str| {
            check(ConnectionKind::Tcp, Some(&token), Some(header.as_bytes()))
        };

        assert_eq!(check(ConnectionKind::Socket, None, None), Ok(()));
        assert_eq!(
            check(ConnectionKind::Tcp, None, Some(b"Bearer right")),
            Err(AccessRefusal::NoToken)
        );
        assert_eq!(check(ConnectionKind::Tcp, Some(&token), None), Err(AccessRefusal::WrongToken));
        assert_eq!(shown("Bearer right"), Ok(()));
        for header in ["Bearer wrong", "Bearer righ", "Bearer right ", "Basic right", "right", ""] {
            assert_eq!(shown(header), Err(AccessRefusal::WrongToken), "{header:?}");
        }
    }
}
