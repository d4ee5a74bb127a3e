//! `apolo ca`: the cluster's certificate authority (CA).

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use super::{CommandFailure, output::say, values};
use apolo_base::data_dir::hide_from_git;
use apolo_base::model::UnixMillis;
use apolo_consensus::transport::{
    AuthorityError, CaRotation, CaRotationStage, CertificateAuthority, NODE_CERTIFICATE_LIFETIME,
};

#[derive(clap::Args, Debug)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Create the certificate authority (CA) that cluster nodes authenticate with
    Create(Create),
    /// Replace the certificate authority in three steps, without losing a connection
    Rotate(Rotate),
    /// Show which certificate authorities are trusted, and the next step of a rotation
    Status(Where),
}

#[derive(clap::Args, Debug)]
#[command(after_help = "\
With ca.key, any machine can join the cluster as any node, so keep it as secret
as the bot's token. On Kubernetes, put it into a Secret that the pods mount.
Nodes without ca.key join with a token: see `apolo token create --help`.

Examples:
  apolo ca create                        in /etc/apolo/ca, where `apolo join` looks
  apolo ca create --ca-dir ./ca
  kubectl create secret generic apolo-ca --from-file=ca/ca.crt --from-file=ca/ca.key")]
struct Create {
    #[command(flatten)]
    place: Where,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Run this three times. After each time, copy ca.crt and ca.key to every node that
has them, or update the Secret. Nodes notice new files within 10 s. Nodes that
joined with a token ask for them every 30 s.

  1  creates a new CA: ca.crt trusts both, and the old one still signs
  2  lets the new CA sign: every node renews its certificate at once
  3  ends the trust in the old CA: ca.crt trusts only the new one

A step is refused while some nodes may not have seen the last one: for 5 minutes
before step 2, and for 24 hours, the lifetime of a certificate, before step 3.
This counts from the last change of the files, and the error says how long is
left.

Leave ca.next.key where it is. Join tokens from before step 2 stop working with
it.")]
struct Rotate {
    #[command(flatten)]
    place: Where,
    /// Do the next step before its time; first check that every node has the new files
    #[arg(long)]
    now: bool,
}

#[derive(clap::Args, Debug)]
struct Where {
    /// Directory of ca.crt and ca.key; `create` creates it if needed, and overwrites nothing
    #[arg(long, env = "APOLO_CA_DIR", default_value = "/etc/apolo/ca", value_name = "DIR", value_parser = values::path())]
    ca_dir: PathBuf,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), CommandFailure> {
    match &arguments.command {
        Command::Create(Create { place: Where { ca_dir } }) => {
            create(ca_dir)?;
            say(format!(
                "created ca.crt and ca.key in {}. Copy both to your nodes; a node without them joins with a token from `apolo token create`",
                ca_dir.display()
            ))
        }
        Command::Rotate(Rotate { place, now }) => rotate(&place.ca_dir, *now),
        Command::Status(Where { ca_dir }) => {
            let now = UnixMillis::now();
            let roll = CaRotation::look(ca_dir, now).map_err(|error| failed(&error))?;
            say(describe(&roll, now))
        }
    }
}

/// The files that git must not see. The directory may have others of the user.
const KEYS: &str = "/ca*.key";

/// Creates a CA in `ca_dir`.
pub(super) fn create(ca_dir: &Path) -> Result<(), CommandFailure> {
    CertificateAuthority::create(ca_dir, UnixMillis::now())
        .map(|_| hide_from_git(ca_dir, KEYS))
        .map_err(|error| failed(&error))
}

/// Creates a CA for new nodes. Unlike [`create`], it replaces what an interrupted creation has left, because no node
/// can depend on it.
pub(super) fn create_anew(ca_dir: &Path) -> Result<(), CommandFailure> {
    CertificateAuthority::create_anew(ca_dir, UnixMillis::now())
        .map(|_| hide_from_git(ca_dir, KEYS))
        .map_err(|error| failed(&error))
}

fn rotate(ca_dir: &Path, at_once: bool) -> Result<(), CommandFailure> {
    let now = UnixMillis::now();
    let roll = CaRotation::look(ca_dir, now).map_err(|error| failed(&error))?;
    let wait = roll.wait(now);
    if !wait.is_zero() && !at_once {
        return Err(CommandFailure::failed(format!("the next step is safe in {}", shown(wait))).help(format!(
            "{}. Run `apolo ca rotate` again then. If every node already has the new files, add --now.",
            describe(&roll, now)
        )));
    }
    let roll = roll.step(ca_dir, now).map_err(|error| failed(&error))?;
    say(describe(&roll, now))
}

fn describe(roll: &CaRotation, now: UnixMillis) -> String {
    let wait = roll.wait(now);
    let next = if wait.is_zero() { "now".to_owned() } else { format!("in {}", shown(wait)) };
    match roll.stage {
        CaRotationStage::Single => {
            "one certificate authority is trusted and signs. `apolo ca rotate` starts to replace it. If a rotation has \
             just ended, copy ca.crt to every node, or they still trust the old one"
                .to_owned()
        }
        CaRotationStage::Both => format!(
            "step 1 of 3 done: the new certificate authority is trusted, and the old one still signs. Copy ca.crt to \
             every node. The next step is safe {next}, once all nodes trust both"
        ),
        CaRotationStage::Switched => format!(
            "step 2 of 3 done: the new certificate authority signs. Copy ca.crt and ca.key to every node that has them. \
             The next step is safe {next}, when the last old certificate has expired ({} after this step)",
            shown(NODE_CERTIFICATE_LIFETIME)
        ),
    }
}

fn shown(span: Duration) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(span.as_secs().max(1)))
}

fn failed(error: &AuthorityError) -> CommandFailure {
    CommandFailure::failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_a_rotation_stands_is_said_with_what_it_waits_for() {
        let roll = |stage| CaRotation { stage, since: UnixMillis(1_000_000) };
        let said = |stage, after: u64| {
            describe(
                &roll(stage),
                UnixMillis(1_000_000 + Duration::from_secs(after).as_millis() as u64),
            )
        };

        assert!(
            said(CaRotationStage::Both, 60).contains("safe in 4m"),
            "{}",
            said(CaRotationStage::Both, 60)
        );
        assert!(said(CaRotationStage::Both, 300).contains("safe now"));
        assert!(said(CaRotationStage::Switched, 300).contains("safe in 1day"));
        assert!(said(CaRotationStage::Single, 0).contains("apolo ca rotate"));
    }
}
