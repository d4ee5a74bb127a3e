//! The connections to the machines, each through one `ssh`. Shows what the machines report.

use std::{env, process::Stdio, time::Duration};

use tokio::{
    io::{AsyncWriteExt as _, BufReader},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    sync::{Mutex, mpsc, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    address::MachineAddress,
    check::{self, CheckSubject},
    login,
    machine::program::next_line,
    plan::{Machines, StepError},
    protocol::{self, Assignment, BEAT_EVERY, BuildSettings, Report, Step, VERSION},
};
use crate::app::cli::{configure::warn, output::say};
use apolo_base::model::escaped;

/// No terminal, and a machine that is silent for 20 s counts as unreachable.
const SSH_OPTIONS: [&str; 4] =
    ["-T", "-oConnectTimeout=10", "-oServerAliveInterval=5", "-oServerAliveCountMax=3"];

/// ssh's exit status for its own errors.
const SSH_FAILED: i32 = 255;

/// Long enough to type a password.
const HELLO_WITHIN: Duration = Duration::from_mins(2);

/// How long ssh may take to end after the machine has.
const ENDS_WITHIN: Duration = Duration::from_secs(5);

/// The longest report. It has room for the copies of the largest bot.
const REPORT_BYTES_MAX: u64 = 4 << 20;

/// The longest error of ssh or of the shell.
const ERROR_BYTES_MAX: u64 = 1_024;

#[derive(Debug)]
pub(super) struct Links {
    /// `None` stands for the current folder.
    machines: Vec<(Option<MachineAddress>, Mutex<Option<Link>>)>,
    build: BuildSettings,
}

#[derive(Debug)]
struct Link {
    process: Child,
    reports: BufReader<ChildStdout>,
    lines: mpsc::Sender<String>,
    last_error: watch::Receiver<String>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Links {
    pub(super) fn new(addresses: Vec<MachineAddress>, build: BuildSettings) -> Self {
        let mut all: Vec<_> = addresses.into_iter().map(Some).collect();
        if all.is_empty() {
            all.push(None);
        }
        Self {
            machines: all.into_iter().map(|address| (address, Mutex::new(None))).collect(),
            build,
        }
    }

    pub(super) fn labels(&self) -> Vec<String> {
        self.machines.iter().map(|(address, _)| label(address.as_ref()).to_owned()).collect()
    }

    /// Waits until the machines have unlocked their folders, so that the next run finds them free.
    pub(super) async fn close(self) {
        for link in self.machines.into_iter().filter_map(|(_, link)| link.into_inner()) {
            link.close().await;
        }
    }
}

impl Machines for Links {
    async fn ask(&self, nth: usize, step: Step) -> Result<serde_json::Value, StepError> {
        let (address, link) = &self.machines[nth];
        let mut link = link.lock().await;
        let label = label(address.as_ref());
        let asked = async {
            if matches!(step, Step::Open { .. }) {
                if let Some(earlier) = link.take() {
                    earlier.close().await;
                }
                *link = Some(Link::connect(address.as_ref(), self.build.clone()).await?);
            }
            let link =
                link.as_mut().ok_or_else(|| StepError::Unreachable("no connection".to_owned()))?;
            link.ask(&step, label).await
        };
        let answer = asked.await;
        if let Err(error) = &answer {
            let _ = say(format_args!("{label}: failed: {}", escaped(&error.to_string())));
        }
        if matches!(answer, Err(StepError::Unreachable(_))) {
            *link = None;
        }
        answer
    }

    fn choose_build(&mut self, command: &str) {
        if !command.is_empty() {
            let _ = say(format_args!("the build that has last passed: {}", escaped(command)));
        }
        command.clone_into(&mut self.build.command);
        self.build.is_chosen = true;
    }

    async fn check(&self, command: &str, subject: &CheckSubject) -> Result<(), String> {
        let _ = say(format_args!("checking {} on {}", subject.commit, escaped(&subject.node)));
        check::run(command, subject).await
    }

    fn warn(&self, warning: &str) {
        warn(warning);
    }
}

fn label(address: Option<&MachineAddress>) -> &str {
    address.map_or("local", MachineAddress::host)
}

impl Link {
    async fn connect(
        address: Option<&MachineAddress>,
        build: BuildSettings,
    ) -> Result<Self, StepError> {
        let mut link = Self::start(address).map_err(|error| {
            StepError::Failed(format!("can't run {}: {error}", address.map_or("apolo", |_| "ssh")))
        })?;
        let incompatible = |detail: String| {
            StepError::Failed(format!(
                "it has no compatible `apolo ship` ({detail}); put this version of apolo into the PATH of its login"
            ))
        };
        match timeout(HELLO_WITHIN, link.next_report()).await {
            Ok(Some(Report::Hello(VERSION))) => {}
            Ok(Some(_)) => return Err(incompatible("it has another version".to_owned())),
            Ok(None) => {
                return Err(match link.end().await {
                    (Some(SSH_FAILED) | None, error) => StepError::Unreachable(error),
                    (_, error) => incompatible(error),
                });
            }
            Err(_) => return Err(StepError::Unreachable("the login takes too long".to_owned())),
        }
        let folder = address.map_or(".", MachineAddress::folder).to_owned();
        link.send(&Assignment { folder, build }).await;
        Ok(link)
    }

    /// Without an address, the steps still get a process of their own, which goes back after Ctrl-C.
    fn start(address: Option<&MachineAddress>) -> std::io::Result<Self> {
        let mut command;
        if let Some(address) = address {
            command = Command::new("ssh");
            command.args(SSH_OPTIONS).args([
                "--",
                &address.destination(),
                &login::remote_command(),
            ]);
            command.kill_on_drop(true);
        } else {
            command = Command::new(env::current_exe()?);
            command.args(["ship", "--steps"]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn()?;
        let pipes = (process.stdin.take(), process.stdout.take(), process.stderr.take());
        let (Some(input), Some(output), Some(errors)) = pipes else {
            unreachable!("all are piped")
        };
        let (lines, queue) = mpsc::channel(1);
        let (error, last_error) = watch::channel(String::new());
        let tasks = [tokio::spawn(write(input, queue)), tokio::spawn(note_errors(errors, error))];
        let reports = BufReader::new(output);
        Ok(Self { process, reports, lines, last_error, _tasks: tasks.map(AbortOnDropHandle::new) })
    }

    /// The machine limits the time of each step, and ssh notices a silent machine.
    async fn ask(&mut self, step: &Step, label: &str) -> Result<serde_json::Value, StepError> {
        self.send(step).await;
        while let Some(report) = self.next_report().await {
            // A closed terminal must not end the run halfway.
            let _ = match report {
                Report::Doing(text) => say(format_args!("{label}: {}", escaped(&text))),
                Report::Output(text) => say(format_args!("{label}| {}", escaped(&text))),
                Report::Done(answer) => return Ok(answer),
                Report::Failed(why) => return Err(StepError::Failed(why)),
                Report::Hello(_) => Ok(()),
            };
        }
        Err(StepError::Unreachable(format!("the connection has ended ({})", self.end().await.1)))
    }

    async fn close(mut self) {
        self.send(&Step::Close).await;
        let _ = timeout(ENDS_WITHIN, self.process.wait()).await;
    }

    /// A broken connection shows when its reports end.
    async fn send(&self, message: &(impl serde::Serialize + Sync)) {
        let _ = self.lines.send(protocol::line(message)).await;
    }

    /// Skips other lines, such as the greeting of a profile.
    async fn next_report(&mut self) -> Option<Report> {
        loop {
            let line = next_line(&mut self.reports, REPORT_BYTES_MAX).await?;
            if let Ok(report) = serde_json::from_str(&line) {
                return Some(report);
            }
        }
    }

    /// The exit status, and the best explanation.
    async fn end(&mut self) -> (Option<i32>, String) {
        let status = timeout(ENDS_WITHIN, self.process.wait()).await.ok().and_then(Result::ok);
        let _ = timeout(ENDS_WITHIN, self.last_error.wait_for(|_| false)).await;
        let error = Some(self.last_error.borrow().clone()).filter(|error| !error.is_empty());
        let error = error.or_else(|| status.map(|status| status.to_string()));
        (status.and_then(|status| status.code()), error.unwrap_or_else(|| "no answer".to_owned()))
    }
}

/// Writes nothing before the first line, because a profile may still read the input.
async fn write(mut input: ChildStdin, mut lines: mpsc::Receiver<String>) {
    let mut next = lines.recv().await;
    while let Some(line) = next {
        if input.write_all(line.as_bytes()).await.is_err() {
            return;
        }
        next = timeout(BEAT_EVERY, lines.recv()).await.unwrap_or_else(|_| Some("\n".to_owned()));
    }
}

/// Keeps the last line. An older apolo prints its usage after its error, so that error stays.
async fn note_errors(errors: ChildStderr, last: watch::Sender<String>) {
    let mut errors = BufReader::new(errors);
    while let Some(line) = next_line(&mut errors, ERROR_BYTES_MAX).await {
        if !line.is_empty() && !last.borrow().starts_with("error: ") {
            last.send_replace(line);
        }
    }
}
