//! Runs pods as processes, with their volumes, secrets and the addresses of other pods.

use std::{
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Mutex, PoisonError},
};

use apolo::{model::UnixMillis, transport::CertificateAuthority};
use harness::nodes::API_TOKEN;
use tokio::process::{Child, Command};

use super::{
    api::Api,
    manifest::{Manifest, Variable},
};
use crate::kills::{Life, Records};

/// The contents of the Secrets, by the names under which the manifest mounts them.
const SECRETS: [(&str, &str); 3] =
    [("discord-token", "victim"), ("api-token", API_TOKEN), ("bot-token", "bot")];

/// In the manifest, this is a DNS name that only exists in a Kubernetes cluster. The pods get a list of addresses
/// instead.
const DISCOVER: &str = "APOLO_DISCOVER";

/// A pod. If it is deleted, its replacement has another address, as in Kubernetes.
#[derive(Clone, Debug)]
pub(super) struct Pod {
    pub(super) ordinal: u32,
    pub(super) name: String,
    /// The revision of its template.
    pub(super) revision: u32,
    pub(super) http: SocketAddr,
    pub(super) quic: SocketAddr,
}

/// What all pods share.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) manifest: Manifest,
    /// Whether the second pod mounts the first one's volume. A test uses this to check that the mistake is noticed.
    pub(super) one_volume_for_two: bool,
    /// The API server, if the pods may ask for their StatefulSet.
    pub(super) api_server: Option<Api>,
    program: PathBuf,
    directory: PathBuf,
    api: String,
    /// The addresses of all pods, ready or not. In Kubernetes, the headless Service has them.
    peers: Mutex<BTreeMap<u32, SocketAddr>>,
    /// The files in which the bots record their events, one for each process.
    lives: Mutex<Vec<PathBuf>>,
}

impl Site {
    pub(super) fn new(
        manifest: Manifest,
        program: &Path,
        directory: &Path,
        api: String,
    ) -> io::Result<Self> {
        CertificateAuthority::create(&directory.join("ca"), UnixMillis::now())
            .map_err(io::Error::other)?;
        let secrets = directory.join("secrets");
        fs::create_dir(&secrets)?;
        for (file, secret) in SECRETS {
            fs::write(secrets.join(file), secret)?;
        }
        Ok(Self {
            manifest,
            one_volume_for_two: false,
            api_server: None,
            program: program.to_owned(),
            directory: directory.to_owned(),
            api,
            peers: Mutex::default(),
            lives: Mutex::default(),
        })
    }

    /// Adds a pod to the addresses that other pods get.
    pub(super) fn announce(&self, pod: &Pod) {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.insert(pod.ordinal, pod.quic);
    }

    pub(super) fn withdraw(&self, pod: &Pod) {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.remove(&pod.ordinal);
    }

    /// Starts the pod's container.
    pub(super) fn start(&self, pod: &Pod) -> io::Result<Child> {
        let records = {
            let mut lives = self.lives.lock().unwrap_or_else(PoisonError::into_inner);
            let records = self.directory.join(format!("{}-records-{}", pod.name, lives.len()));
            lives.push(records.clone());
            records
        };
        let log = fs::File::options().create(true).append(true).open(self.log_of(&pod.name))?;
        Command::new(&self.program)
            .arg("victim")
            .arg("--records")
            .arg(&records)
            .env_clear()
            .envs(self.environment(pod)?)
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
    }

    /// The environment in the manifest, with replacements for the pod's IP address, the cluster's DNS and Discord.
    fn environment(&self, pod: &Pod) -> io::Result<BTreeMap<String, String>> {
        let mut environment = self.manifest.settings.clone();
        for variable in &self.manifest.container().env {
            let (name, value) = match variable {
                Variable::Plain { name, value } => (name, self.mounted(pod, value)?),
                Variable::Field { name, .. } => (name, pod.name.clone()),
            };
            environment.insert(name.clone(), value);
        }
        environment.remove(DISCOVER);
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        let peers: Vec<_> = peers.values().map(SocketAddr::to_string).collect();
        let here = [
            ("APOLO_PEERS", peers.join(",")),
            ("APOLO_HTTP_ADDR", pod.http.to_string()),
            ("APOLO_QUIC_ADDR", pod.quic.to_string()),
            // The pods share this machine's ports, and their bot is compiled in.
            ("APOLO_GATEWAY_ADDR", "none".to_owned()),
            ("DISCORD_API", self.api.clone()),
            // With this intent, the nodes also count members who join and leave.
            ("DISCORD_INTENTS", "UNPRIVILEGED,GUILD_MEMBERS".to_owned()),
        ];
        environment.extend(here.map(|(name, value)| (name.to_owned(), value)));
        let rights = self.api_server.iter().flat_map(Api::environment);
        environment.extend(rights.map(|(name, value)| (name.to_owned(), value)));
        Ok(environment)
    }

    /// Replaces the path of a mount by the directory that is mounted.
    fn mounted(&self, pod: &Pod, value: &str) -> io::Result<String> {
        for mount in &self.manifest.container().volume_mounts {
            if let Some(below) = value.strip_prefix(&mount.mount_path) {
                let mut directory = self.directory.join(&mount.name).into_os_string();
                if self.claims().any(|claim| claim == mount.name) {
                    let volume = self.volume(&mount.name, pod.ordinal);
                    fs::create_dir_all(&volume)?;
                    directory = volume.into_os_string();
                }
                directory.push(below);
                return directory.into_string().map_err(|_| io::ErrorKind::InvalidData.into());
            }
        }
        Ok(value.to_owned())
    }

    fn claims(&self) -> impl Iterator<Item = &str> {
        self.manifest.set.spec.volume_claim_templates.iter().map(|it| it.metadata.name.as_str())
    }

    fn volume(&self, claim: &str, ordinal: u32) -> PathBuf {
        let ordinal = if self.one_volume_for_two && ordinal == 1 { 0 } else { ordinal };
        self.directory.join(format!("{claim}-{}-{ordinal}", self.manifest.name()))
    }

    /// Deletes the volumes of the pod with this ordinal.
    pub(super) fn remove_volumes(&self, ordinal: u32) -> io::Result<()> {
        self.claims().try_for_each(|claim| fs::remove_dir_all(self.volume(claim, ordinal)))
    }

    fn log_of(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.log"))
    }

    /// The log files of all pods.
    pub(super) fn logs(&self) -> Vec<PathBuf> {
        let name = |ordinal| format!("{}-{ordinal}", self.manifest.name());
        (0..).map(|ordinal| self.log_of(&name(ordinal))).take_while(|log| log.exists()).collect()
    }

    /// The records of all processes.
    pub(super) fn lives(&self) -> Vec<Life> {
        let lives = self.lives.lock().unwrap_or_else(PoisonError::into_inner);
        lives.iter().map(|file| Life { records: Records::read(file), began_ms: 0 }).collect()
    }
}
