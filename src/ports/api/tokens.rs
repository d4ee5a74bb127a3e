//! Creates, lists and revokes join tokens.

use serde::{Deserialize, Serialize};

use super::ChangeResult;
use apolo_base::model::{TokenId, UnixMillis};

/// A request about join tokens.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum TokenAsk {
    /// Lists all tokens.
    List,
    /// Creates a token.
    Create(TokenRequest),
    /// Revokes a token.
    Revoke(TokenId),
}

/// A new join token. Its secret stays with the operator who has created it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenRequest {
    /// Its id, which is not secret.
    pub id: TokenId,
    /// The salt of the hash.
    pub salt: [u8; 16],
    /// SHA-256 of the salt and the secret.
    pub hash: [u8; 32],
    /// How long the token is valid.
    pub lifetime_ms: u64,
    /// The only node name that may use the token. `None` for any name.
    pub name: Option<String>,
}

/// The answer to a request about join tokens.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(untagged)]
pub enum TokenAnswer {
    /// All tokens.
    List(Vec<TokenRow>),
    /// The new token.
    Created(TokenCreated),
    /// A sentence that says what was revoked.
    Revoked(ChangeResult),
}

/// A token that was created.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenCreated {
    /// The last part of the token's text, a hash of the CA's key. A new node uses it to recognise the cluster.
    pub pin: String,
    /// When the token expires.
    pub expires_at: UnixMillis,
}

/// A token in the list.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenRow {
    /// Its id.
    pub id: String,
    /// The only node name that may use the token. `None` for any name.
    pub name: Option<String>,
    /// When the token expires.
    pub expires_at: UnixMillis,
    /// The node that has used it.
    pub used_by: Option<String>,
    /// When it was used.
    pub used_at: Option<UnixMillis>,
}
