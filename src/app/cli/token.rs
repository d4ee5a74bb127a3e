//! `apolo token`: join tokens, with which nodes without `ca.key` can join.

use std::{
    io::{self, Write as _},
    time::Duration,
};

use super::{
    CommandFailure,
    client::ApiClient,
    configure::configure,
    output::{say, say_json, table},
    values,
};
use apolo_base::config::ClientFlags;
use apolo_base::model::{TokenId, UnixMillis, whole_millis};
use apolo_consensus::state::TOKEN_LIFETIME_MAX;
use apolo_consensus::transport::{JoinSecret, JoinToken};
use apolo_ports::api::{ChangeResult, TokenCreated, TokenRequest, TokenRow};

#[derive(clap::Args, Debug)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Create a token that lets one node join, and print it
    Create(Create),
    /// List join tokens and the nodes that have used them
    List(List),
    /// Revoke a join token
    Revoke(Revoke),
}

#[derive(clap::Args, Debug)]
#[command(after_help = CREATE)]
struct Create {
    /// How long the token is valid, at most 24h
    #[arg(long, default_value = "1h", value_name = "TIME", value_parser = lifetime)]
    ttl: Duration,
    /// Accept only a node of this name; needed if the node was a member before
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    flags: ClientFlags,
}

const CREATE: &str = "\
Examples:
  apolo token create > join.token                 on a member; only the token goes to stdout
  apolo join node-1 --join-token-file join.token  on the new node, which needs no ca.key

The token lets any node join the cluster once, so keep it as secret as the bot's
token. It also names the cluster's certificate authority, so that the new node
shows it to no other server.

The new node creates its own key. A member that has ca.key signs the node's
certificate, which is valid for 24 h, and renews it after two thirds of that
time.";

#[derive(clap::Args, Debug)]
struct List {
    /// Print the API's answer as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    flags: ClientFlags,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "\
A node that has already joined with the token stays a member. `apolo token list`
shows which node that is.")]
struct Revoke {
    /// Id of the token, as `apolo token list` shows it; also the token's second part
    #[arg(value_name = "ID")]
    id: TokenId,
    #[command(flatten)]
    flags: ClientFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    match arguments.command {
        Command::Create(arguments) => create(arguments).await,
        Command::List(List { json, flags }) => list(json, flags).await,
        Command::Revoke(Revoke { id, flags }) => {
            let client = ApiClient::new(&configure(flags)?)?;
            let revoked: ChangeResult =
                client.post(&["tokens", &id.to_string(), "revoke"], &()).await?;
            say(revoked.done)
        }
    }
}

/// Creates a token. The secret is created and printed here. The node only gets its salted hash.
async fn create(Create { ttl, name, flags }: Create) -> Result<(), CommandFailure> {
    let client = ApiClient::new(&configure(flags)?)?;
    let id = TokenId(rand::random());
    let secret = JoinSecret::create();
    let salt = rand::random();
    let lifetime_ms = whole_millis(ttl);
    let hash = secret.salted(&salt);
    let request = TokenRequest { id, salt, hash, lifetime_ms, name: name.clone() };
    let created: TokenCreated = client.post(&["tokens"], &request).await?;
    let pin = created.pin.parse();
    let pin = pin.map_err(|_| {
        CommandFailure::failed(
            "this version can't read the node's answer: use the node's own version of apolo",
        )
    })?;
    let whom = name.map_or_else(|| "one node".to_owned(), |name| format!("the node {name:?}"));
    let ttl = humantime::format_duration(ttl);
    let _ = writeln!(
        io::stderr().lock(),
        "token {id} lets {whom} join within {ttl}. Put it into a file on that node, and run:\n  \
         apolo join PEER --join-token-file FILE"
    );
    say(JoinToken { id, secret, pin }.expose())
}

async fn list(json: bool, flags: ClientFlags) -> Result<(), CommandFailure> {
    let rows: Vec<TokenRow> = ApiClient::new(&configure(flags)?)?.get(&["tokens"]).await?;
    if json {
        return say_json(&rows);
    }
    let now = UnixMillis::now();
    say(table(&["id", "for", "state"], rows.iter().map(|row| describe(row, now))))
}

fn describe(row: &TokenRow, now: UnixMillis) -> Vec<String> {
    let span = |span: Duration| humantime::format_duration(Duration::from_secs(span.as_secs()));
    let state = match (&row.used_by, row.used_at) {
        (Some(node), at) => {
            format!("used by {node} {} ago", span(now.since(at.unwrap_or(now))))
        }
        (None, _) if row.expires_at <= now => "expired".to_owned(),
        (None, _) => format!("valid for {}", span(row.expires_at.since(now))),
    };
    vec![row.id.clone(), row.name.clone().unwrap_or_else(|| "any node".to_owned()), state]
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let span = values::duration(text)?;
    if span.is_zero() || span > TOKEN_LIFETIME_MAX {
        return Err("expected a time above 0 and up to 24h".to_owned());
    }
    Ok(span)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lives_at_most_a_day() {
        assert_eq!(lifetime("24h"), Ok(TOKEN_LIFETIME_MAX));
        for wrong in ["0s", "24h 1s", "soon", ""] {
            assert!(lifetime(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_row_says_what_has_become_of_the_token() {
        let row = |expires_at, used: Option<(&str, u64)>| TokenRow {
            id: "0000beef".to_owned(),
            name: None,
            expires_at: UnixMillis(expires_at),
            used_by: used.map(|(node, _)| node.to_owned()),
            used_at: used.map(|(_, at)| UnixMillis(at)),
        };
        let state = |row| describe(&row, UnixMillis(100_000))[2].clone();

        assert_eq!(state(row(160_000, None)), "valid for 1m");
        assert_eq!(state(row(100_000, None)), "expired");
        assert_eq!(state(row(90_000, Some(("apolo-3", 70_000)))), "used by apolo-3 30s ago");
    }
}
