//! Follows the machines' output and the status, and judges what the users have got.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Display},
    fs::{self, File},
    io::{BufRead as _, BufReader},
    time::Duration,
};

use apolo::{HealthStatus, http::StatusView};
use harness::{http, machines::Machines, nodes::name};
use tokio::{task::JoinSet, time::Instant};

/// After this time without a sign of the bot, the status must not say "healthy".
const DOWN_FROM: Duration = Duration::from_secs(15);

/// A bot may have its guilds for this long before its first sign is seen.
const ANSWERS_WITHIN: Duration = Duration::from_secs(3);

/// Each of a round's two troubles may cost the messages of the 4 s for which a node without a lease keeps its bot.
const CUT_SHORT_PER_ROUND_MAX: usize = 16;

/// The pause between two questions for the status, while the bot answers and while it does not.
const ASK_EVERY: (Duration, Duration) = (Duration::from_secs(4), Duration::from_secs(1));

/// The lines of the nodes' logs that have one of these go to the timeline.
const TOLD: [&str; 5] = ["of the bot", "the bot ", "deploy", " ERROR ", "panicked"];

/// What has happened since the cluster was whole for the first time.
pub(super) struct Record {
    began: Instant,
    outputs: Vec<MachineOutput>,
    /// The id of each message, and when it was written.
    written: BTreeMap<String, Instant>,
    /// How often each message was answered.
    answers: BTreeMap<String, usize>,
    /// The messages whose handler has failed, or has waited for so long that apolo counts them as handled.
    unfinished: BTreeSet<String>,
    /// When answers were seen, in order.
    answered_at: Vec<Instant>,
    /// When a process got ready, or a handler gave a sign, in order.
    worked_at: Vec<Instant>,
    /// When each node was asked that has said "healthy".
    healthy_at: Vec<(Instant, usize)>,
    /// The most dropped events that a status has shown.
    counted: u64,
    questions: JoinSet<(Instant, usize, Option<StatusView>)>,
    /// The last question.
    asked: (Instant, usize),
    /// How often a node has ended the bot as hung.
    pub(super) hangs: usize,
    timeline: Vec<String>,
}

struct MachineOutput {
    file: BufReader<File>,
    /// The beginning of a line that is not complete yet.
    line: Vec<u8>,
    /// The processes that got ready, and when. After a failed deploy, the last one is not the one that runs.
    ready: Vec<(String, Instant)>,
    /// When the newest message was written that this machine has answered.
    has_answered: Option<Instant>,
}

impl Record {
    pub(super) fn new(machines: &Machines) -> Self {
        let output = |nth| MachineOutput {
            file: BufReader::new(File::open(machines.nodes.file(nth, "log")).expect("a log")),
            line: Vec::new(),
            ready: Vec::new(),
            has_answered: None,
        };
        let now = Instant::now();
        Self {
            began: now,
            outputs: (0..3).map(output).collect(),
            written: BTreeMap::new(),
            answers: BTreeMap::new(),
            unfinished: BTreeSet::new(),
            answered_at: vec![now],
            worked_at: vec![now],
            healthy_at: Vec::new(),
            counted: 0,
            questions: JoinSet::new(),
            asked: (now, 0),
            hangs: 0,
            timeline: Vec::new(),
        }
    }

    pub(super) fn note(&mut self, what: impl Display) {
        self.timeline.push(format!("{:6.1} {what}", self.began.elapsed().as_secs_f64()));
    }

    /// Takes in what is new. It never waits.
    pub(super) fn look(&mut self, machines: &Machines) {
        let now = Instant::now();
        for id in machines.written_after(self.written.len()) {
            self.written.insert(id, now);
        }
        for nth in 0..3 {
            while let Some(line) = self.outputs[nth].next_line() {
                self.read(nth, &line, now);
            }
        }
        while let Some(answer) = self.questions.try_join_next() {
            let (at, nth, Some(view)) = answer.expect("no panic") else { continue };
            self.take_status(at, nth, &view);
        }
        let is_silent = self.answered_at.last().is_some_and(|at| now > *at + DOWN_FROM / 2);
        if now >= self.asked.0 + if is_silent { ASK_EVERY.1 } else { ASK_EVERY.0 } {
            let nth = (self.asked.1 + 1) % 3;
            let address = machines.nodes.addresses[nth].http;
            self.asked = (now, nth);
            self.questions.spawn(async move { (now, nth, http::view(address).await) });
        }
    }

    pub(super) fn take_status(&mut self, asked_at: Instant, nth: usize, view: &StatusView) {
        if view.health.is_some() && view.verdict() == HealthStatus::Healthy {
            self.healthy_at.push((asked_at, nth));
        }
        self.counted =
            self.counted.max(view.gateway.as_ref().map_or(0, |gateway| gateway.backlog.dropped));
    }

    fn read(&mut self, nth: usize, line: &str, now: Instant) {
        let output = &mut self.outputs[nth];
        let words = line.split_once(' ');
        if matches!(words, Some(("answered" | "waiting" | "ready", _))) {
            self.worked_at.push(now);
        }
        match words {
            Some(("answered", id)) => {
                output.has_answered = output.has_answered.max(self.written.get(id).copied());
                *self.answers.entry(id.to_owned()).or_default() += 1;
                self.answered_at.push(now);
            }
            Some(("waiting" | "failed", rest)) => {
                self.unfinished.extend(rest.split(':').next().map(str::to_owned));
            }
            Some(("ready", process)) => {
                output.ready.push((process.to_owned(), now));
                self.note(format_args!("{}: {line}", name(nth)));
            }
            _ if TOLD.iter().any(|text| line.contains(text)) => {
                self.hangs += usize::from(line.contains("the bot hangs"));
                self.note(format_args!("{}: {line:.200}", name(nth)));
            }
            _ => {}
        }
    }

    /// Whether a process has been ready for this long, still runs, and has answered a message of the last two seconds
    /// that was written after `since`.
    pub(super) fn is_steady(&self, span: Duration, since: Instant) -> bool {
        self.outputs.iter().any(|output| {
            let Some(((_, ready), message)) = output.ready.last().zip(output.has_answered) else {
                return false;
            };
            let runs = |process: &str| fs::read_link(format!("/proc/{process}/exe")).is_ok();
            message > since.max(*ready + span)
                && message.elapsed() < Duration::from_secs(2)
                && output.ready.iter().any(|(process, _)| runs(process))
        })
    }

    /// The messages of which no handler has given a sign.
    pub(super) fn lost(&self) -> Vec<(&str, Duration)> {
        let lost = self.unanswered().filter(|(id, _)| !self.unfinished.contains(*id));
        lost.map(|(id, at)| (id.as_str(), *at - self.began)).collect()
    }

    pub(super) fn unanswered(&self) -> impl Iterator<Item = (&String, &Instant)> {
        self.written.iter().filter(|(id, _)| !self.answers.contains_key(*id))
    }

    /// Checks that lost messages were counted, that few handlers were cut short, and that the status has told the truth.
    pub(super) fn judge(&self, rounds: usize) -> Result<(), String> {
        for &(at, nth) in &self.healthy_at {
            let is_down = |&(from, to): &(Instant, Instant)| {
                from + DOWN_FROM <= at && at + ANSWERS_WITHIN < to
            };
            if let Some((from, _)) = gaps(&self.worked_at).find(is_down) {
                let node = name(nth);
                let when = at - self.began;
                let down = at - from;
                return Err(format!(
                    "{node} said \"healthy\" at {when:.1?}, when the bot had been down for {down:.1?}"
                ));
            }
        }
        let lost = self.lost();
        let cut_short = self.unanswered().count() - lost.len();
        if cut_short > rounds * CUT_SHORT_PER_ROUND_MAX {
            return Err(format!("{cut_short} handlers were cut short in {rounds} rounds"));
        }
        if lost.len() as u64 > self.counted {
            return Err(format!(
                "{} events were counted, but these were lost: {lost:.1?}",
                self.counted
            ));
        }
        Ok(())
    }

    pub(super) fn timeline(&self) -> String {
        self.timeline.join("\n")
    }
}

/// The spans between these moments, each from its beginning to its end.
fn gaps(moments: &[Instant]) -> impl Iterator<Item = (Instant, Instant)> {
    moments.windows(2).map(|pair| (pair[0], pair[1]))
}

impl MachineOutput {
    fn next_line(&mut self) -> Option<String> {
        self.file.read_until(b'\n', &mut self.line).expect("a file");
        self.line.pop_if(|byte| *byte == b'\n')?;
        Some(String::from_utf8_lossy(&std::mem::take(&mut self.line)).into_owned())
    }
}

/// The figures.
impl Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let longest = gaps(&self.answered_at).map(|(from, to)| to - from).max().unwrap_or_default();
        let lost = self.lost().len();
        let repeats = self.answers.values().map(|count| count - 1).sum::<usize>();
        write!(
            f,
            "longest outage {:.1} s; {} messages, {lost} lost, {} counted, {repeats} repeats, {} handlers cut short",
            longest.as_secs_f64(),
            self.written.len(),
            self.counted,
            self.unanswered().count() - lost,
        )
    }
}
