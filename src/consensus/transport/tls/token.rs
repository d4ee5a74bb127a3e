//! The join token, which lets a node without the CA's key join: `apolo1.<id>.<secret>.<pin>`.
//!
//! The id is public. The pin is the hash of the CA's key, by which the joining node recognises a member; only then does
//! it send the secret. The cluster stores only a salted hash of the secret. A fast hash is enough, because the secret
//! has 256 random bits.

use std::{fmt, str::FromStr};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq as _;
use thiserror::Error;

use apolo_base::model::TokenId;

/// The first part of every token in this format.
const FORM: &str = "apolo1";

/// The hash of a CA's public key: SHA-256 of its SPKI.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Pin(pub [u8; 32]);

impl Pin {
    /// The hash of a public key in DER format.
    #[must_use]
    pub fn of(spki: &[u8]) -> Self {
        Self(sha256(&[spki]))
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_URL_SAFE_NO_PAD.encode(self.0))
    }
}

impl FromStr for Pin {
    type Err = JoinTokenError;

    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        part(text).map(Self).ok_or(JoinTokenError::Part { part: "last", what: "key hash" })
    }
}

/// A token's secret. `Debug` does not show it.
#[derive(Clone)]
pub struct JoinSecret([u8; 32]);

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinSecret(…)")
    }
}

impl JoinSecret {
    /// Creates a random secret.
    #[must_use]
    pub fn create() -> Self {
        Self(rand::random())
    }

    /// Wraps a secret that was received.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The secret's bytes, to be sent.
    #[must_use]
    pub const fn expose(&self) -> &[u8; 32] {
        &self.0
    }

    /// The salted hash, which may be stored.
    #[must_use]
    pub fn salted(&self, salt: &[u8; 16]) -> [u8; 32] {
        sha256(&[salt, &self.0])
    }

    /// Whether this secret has the stored hash. The comparison takes constant time.
    #[must_use]
    pub fn is(&self, salt: &[u8; 16], hash: &[u8; 32]) -> bool {
        self.salted(salt).ct_eq(hash).into()
    }
}

/// A complete token, as given to the joining node.
#[derive(Clone, Debug)]
pub struct JoinToken {
    /// The id under which the cluster knows it.
    pub id: TokenId,
    /// Proves to the cluster that the node was invited.
    pub secret: JoinSecret,
    /// Proves to the node that it is connected to the right cluster.
    pub pin: Pin,
}

impl JoinToken {
    /// The token as text. Show it only to the operator.
    #[must_use]
    pub fn expose(&self) -> String {
        let secret = BASE64_URL_SAFE_NO_PAD.encode(self.secret.0);
        format!("{FORM}.{}.{secret}.{}", self.id, self.pin)
    }
}

/// Why a text is not a token. The message never contains any of the text.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum JoinTokenError {
    /// It does not begin like a token.
    #[error("it does not begin with {FORM}.; create a token with `apolo token create`")]
    Form,
    /// It has too many or too few parts.
    #[error("a token has four parts separated by dots, but this one has {found}; copy all of it")]
    Parts {
        /// The number of parts.
        found: usize,
    },
    /// A part is not valid.
    #[error("its {part} part is not a {what}; copy all of it")]
    Part {
        /// Which one.
        part: &'static str,
        /// What was expected.
        what: &'static str,
    },
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        let parts: Vec<_> = text.split('.').collect();
        if parts[0] != FORM {
            return Err(JoinTokenError::Form);
        }
        let [_, id, secret, pin] = parts[..] else {
            return Err(JoinTokenError::Parts { found: parts.len() });
        };
        let id = id.parse().map_err(|_| JoinTokenError::Part { part: "second", what: "id" })?;
        let secret = part(secret).ok_or(JoinTokenError::Part { part: "third", what: "secret" })?;
        Ok(Self { id, secret: JoinSecret(secret), pin: pin.parse()? })
    }
}

fn part(text: &str) -> Option<[u8; 32]> {
    BASE64_URL_SAFE_NO_PAD.decode(text).ok()?.try_into().ok()
}

/// SHA-256 of all parts joined together.
pub(super) fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let hash = digest(&SHA256, &parts.concat());
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "apolo1.0000beef.AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE.AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI";

    #[test]
    fn a_token_reads_back_what_it_writes_and_hides_its_secret_in_debug_output() {
        let token: JoinToken = TEXT.parse().unwrap();

        assert_eq!((token.id, token.pin), (TokenId(0xbeef), Pin([2; 32])));
        assert_eq!(token.secret.expose(), &[1; 32]);
        assert_eq!(token.expose(), TEXT);
        let shown = format!("{token:?}");
        assert!(!shown.contains("AQEB") && !shown.contains("1, 1"), "{shown}");
    }

    #[test]
    fn no_part_of_a_token_is_a_token_and_no_error_repeats_it() {
        for end in 0..TEXT.len() {
            let error = TEXT[..end].parse::<JoinToken>().unwrap_err();
            assert!(!error.to_string().contains("AQEB"), "{error}");
        }
        for wrong in [
            TEXT.replace("apolo1", "apolo2"),
            TEXT.replace("beef", "BEEF"),
            format!("{TEXT}.x"),
            format!("{TEXT} "),
            format!("{TEXT}="),
            TEXT.replace("AQEB", "AQE="),
        ] {
            assert!(wrong.parse::<JoinToken>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_secret_is_known_by_its_salted_hash_alone() {
        let secret = JoinSecret::create();
        let other = JoinSecret::create();
        let hash = secret.salted(&[7; 16]);

        assert!(secret.is(&[7; 16], &hash));
        assert!(!secret.is(&[8; 16], &hash));
        assert!(!other.is(&[7; 16], &hash));
    }
}
