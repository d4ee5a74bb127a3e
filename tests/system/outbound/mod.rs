//! The way to Discord: TLS, proxies, and what `apolo doctor` finds out at its end.

mod live;
mod tls;
mod tunnel;

use std::process::{Output, Stdio};

use apolo::simulator::{EdgeOptions, Options, Simulator};
use harness::{apolo, nodes::TOKEN, said};
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir, TempPath};

/// A simulator with TLS, and the file with its certificate.
async fn with_tls(name: Option<&str>, options: Options) -> (Simulator, TempPath) {
    let mut edge = EdgeOptions::default();
    (edge.name, edge.tls) = (name.map(str::to_owned), true);
    let discord = Simulator::start_behind(edge, options).await.unwrap();
    let file = NamedTempFile::new().unwrap().into_temp_path();
    std::fs::write(&file, discord.certificate().unwrap()).unwrap();
    (discord, file)
}

fn trusting(certificate: &TempPath) -> (&str, &str) {
    ("SSL_CERT_FILE", certificate.to_str().unwrap())
}

/// What `apolo doctor --json` has printed.
struct Report(Output);

impl Report {
    async fn of(discord: &Simulator, words: &[&str], variables: &[(&str, &str)]) -> Self {
        Self(Self::plain(discord, &[&["--json"], words].concat(), variables).await)
    }

    /// The same without `--json`.
    async fn plain(discord: &Simulator, words: &[&str], variables: &[(&str, &str)]) -> Output {
        let folder = TempDir::new().unwrap();
        let mut doctor = tokio::process::Command::from(apolo());
        doctor
            .args(["doctor", "--http-addr=127.0.0.1:0", "--bot-addr=none"])
            .arg("--gateway-addr=none")
            .args(words)
            .envs([("DISCORD_API", &*discord.api_url()), ("DISCORD_TOKEN", TOKEN)])
            .env("APOLO_DATA_DIR", folder.path())
            .envs(variables.iter().copied())
            .stdin(Stdio::null());
        doctor.kill_on_drop(true).output().await.unwrap()
    }

    #[track_caller]
    fn finds(&self, check: &str, verdict: &str, detail: &str) {
        let findings: Vec<Value> = serde_json::from_slice(&self.0.stdout).unwrap_or_default();
        let found = findings
            .iter()
            .find(|finding| finding["check"] == check && finding["verdict"] == verdict);
        let is_found =
            found.is_some_and(|finding| finding["detail"].as_str().unwrap().contains(detail));
        assert!(is_found, "no {check}, {verdict}, {detail:?} in {}", said(&self.0));
        assert!(verdict != "failure" || self.0.status.code() == Some(1));
    }
}
