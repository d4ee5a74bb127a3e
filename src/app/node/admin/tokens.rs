//! Creates, lists and revokes join tokens for operators.

use std::sync::Arc;

use apolo_base::log::info;
use apolo_base::model::{TokenId, UnixMillis};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{Command, Invitation, NewToken, Outcome, State};
use apolo_consensus::transport::Credentials;
use apolo_ports::api::{ChangeResult, TokenAnswer, TokenAsk, TokenCreated, TokenRequest, TokenRow};

/// Handles a request. Returns the answer, or why it failed.
pub(in crate::app::node) async fn tokens(
    raft: &RaftHandle,
    credentials: &Credentials,
    ask: TokenAsk,
) -> Result<TokenAnswer, String> {
    match ask {
        TokenAsk::List => Ok(TokenAnswer::List(list(&raft.states().borrow()))),
        TokenAsk::Create(request) => create(raft, credentials, request).await,
        TokenAsk::Revoke(token) => {
            propose(raft, Command::RevokeToken { token }).await?;
            let done = format!("token {token} is revoked");
            Ok(TokenAnswer::Revoked(ChangeResult { done }))
        }
    }
}

fn list(state: &State) -> Vec<TokenRow> {
    let row = |(id, token): (&TokenId, &Invitation)| TokenRow {
        id: id.to_string(),
        name: token.name.clone(),
        expires_at: token.expires_at,
        used_by: token.used.map(|used| {
            let node = state.nodes().get(&used.node);
            node.map_or_else(|| used.node.to_string(), |node| node.name.clone())
        }),
        used_at: token.used.map(|used| used.at),
    };
    state.tokens().iter().map(row).collect()
}

async fn create(
    raft: &RaftHandle,
    credentials: &Credentials,
    request: TokenRequest,
) -> Result<TokenAnswer, String> {
    let TokenRequest { id, salt, hash, lifetime_ms, name } = request;
    let pin = credentials.pin().ok_or("this node does not know which CA signed its certificate")?;
    let at = UnixMillis::now();
    let new = NewToken { id, name, salt, hash, lifetime_ms, at };
    propose(raft, Command::CreateToken(new)).await?;
    let state = Arc::clone(&raft.states().borrow());
    let expires_at = state.tokens().get(&id).map(|token| token.expires_at);
    let expires_at = expires_at.ok_or("the token was revoked in the meantime")?;
    info!(token = %id, ?expires_at, "created a join token");
    Ok(TokenAnswer::Created(TokenCreated { pin: pin.to_string(), expires_at }))
}

async fn propose(raft: &RaftHandle, command: Command) -> Result<(), String> {
    match raft.propose(command).await {
        Ok(
            Outcome::Applied
            | Outcome::Stale
            | Outcome::User(_)
            | Outcome::Restored(_)
            | Outcome::Jobs(_),
        ) => Ok(()),
        Ok(Outcome::Refused(refusal)) => Err(refusal.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
