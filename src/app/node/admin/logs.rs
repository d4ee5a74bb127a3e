//! Keeps the recent output of the bot's processes on this node, and collects that of all nodes.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::Instant};

use super::view::NodeView;
use apolo_base::config::{Config, NotifyUrl};
use apolo_base::model::{NodeId, Token, UnixMillis, Unpoisoned as _};
use apolo_consensus::state::{NodePresence, NodeRecord, State};
use apolo_ports::api::{LogLine, LogsRequest, LogsView};

/// How much is kept of each process. So one that floods can't displace the last words of its predecessor.
const LINES_MAX: usize = 1_000;
const BYTES_MAX: usize = 128 * 1024;

/// How many ended processes are kept: of one bot shard, and in all. The last ones that have worked are kept too, so
/// that failing starts do not displace the first error.
const ENDED_MAX: usize = 3;
const ENDED_IN_ALL_MAX: usize = 32;

/// A process that has run for this long is not a part of a crash loop.
const LASTED_FROM: Duration = Duration::from_mins(5);

/// The most JSON in one node's answer, which must fit into a frame of one mebibyte.
const PAGE_BYTES_MAX: usize = 960 * 1024;

/// The output of this node's processes. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct BotOutput {
    kept: Arc<Mutex<KeptOutput>>,
    ended: Arc<Notify>,
    /// What no line may contain.
    pub(crate) secrets: Arc<[Token]>,
}

#[derive(Debug)]
struct KeptOutput {
    /// The oldest first.
    processes: Vec<Arc<Mutex<KeptProcess>>>,
    /// The ids of lines begin at the node's start time, so a reader can go on after a restart.
    last_id: u64,
}

#[derive(Debug, Default)]
struct KeptProcess {
    pid: u32,
    bot_shard: Option<u32>,
    lines: VecDeque<(u64, LogLine)>,
    bytes: usize,
    progress: ProcessProgress,
    has_crashed: bool,
}

/// How far a process has come.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum ProcessProgress {
    #[default]
    Started,
    Ready,
    /// It has been ready for as long as the trial of a deploy takes.
    Passed,
    /// It has passed, and has ended only after [`LASTED_FROM`].
    Lasted,
}

/// A process, as the history stores it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::app::node) struct SavedProcess {
    pid: u32,
    bot_shard: Option<u32>,
    progress: ProcessProgress,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_crashed: bool,
    lines: Vec<SavedLine>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedLine {
    id: u64,
    at_ms: UnixMillis,
    number: u64,
    text: String,
}

/// Takes the lines of one process, which counts as ended when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct ProcessOutput(Arc<RunningProcess>);

#[derive(Debug)]
struct RunningProcess {
    output: BotOutput,
    kept: Arc<Mutex<KeptProcess>>,
    started: Instant,
}

/// One node's newest lines, without its name.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct LogPage {
    lines: Vec<LogLine>,
    last_id: u64,
    /// Whether older lines did not fit.
    is_cut: bool,
    has_run_bot: bool,
}

impl BotOutput {
    pub(in crate::app::node) fn new(config: &Config) -> Self {
        let secrets = [&config.token, &config.api_token, &config.bot_token];
        let kept = KeptOutput { processes: Vec::new(), last_id: UnixMillis::now().0 * 1_000 };
        let url = config.notify_url.as_ref().map(NotifyUrl::secret);
        let secrets = secrets.into_iter().flatten().chain(url).cloned().collect();
        Self { kept: Arc::new(Mutex::new(kept)), ended: Arc::default(), secrets }
    }

    /// Adds a process, and forgets the oldest ended ones.
    pub(crate) fn of_process(&self, pid: u32, bot_shard: Option<u32>) -> ProcessOutput {
        let process =
            Arc::new(Mutex::new(KeptProcess { pid, bot_shard, ..KeptProcess::default() }));
        let mut kept = self.kept();
        kept.forget_oldest();
        kept.processes.push(Arc::clone(&process));
        ProcessOutput(Arc::new(RunningProcess {
            output: self.clone(),
            kept: process,
            started: Instant::now(),
        }))
    }

    /// Notes that a running process is ready, and whether it has passed its trial.
    pub(crate) fn note_ready(&self, pid: u32, has_passed: bool) {
        let progress = if has_passed { ProcessProgress::Passed } else { ProcessProgress::Ready };
        self.change(pid, |process| process.progress = progress);
    }

    /// Notes that a process has just crashed or hung.
    pub(crate) fn note_crash(&self, pid: u32) {
        self.change(pid, |process| process.has_crashed = true);
    }

    fn change(&self, pid: u32, change: impl FnOnce(&mut KeptProcess)) {
        let kept = self.kept();
        let mut newest_first =
            kept.processes.iter().rev().map(|process| process.lock().unpoisoned());
        if let Some(mut process) = newest_first.find(|process| process.pid == pid) {
            change(&mut process);
        }
    }

    /// Waits until a process has ended and all its lines are kept, unless that has happened since the last call.
    pub(in crate::app::node) async fn process_ended(&self) {
        self.ended.notified().await;
    }

    /// All kept processes, the oldest first.
    pub(in crate::app::node) fn saved(&self) -> Vec<SavedProcess> {
        self.kept().processes.iter().map(|process| process.lock().unpoisoned().saved()).collect()
    }

    /// Takes the processes of an earlier start of the node, before this one has any.
    pub(in crate::app::node) fn restore(&self, processes: Vec<SavedProcess>) {
        let mut kept = self.kept();
        for SavedProcess { pid, bot_shard, progress, has_crashed, lines } in processes {
            let mut process =
                KeptProcess { pid, bot_shard, progress, has_crashed, ..KeptProcess::default() };
            for line in lines {
                // The clock may have gone back.
                kept.last_id = kept.last_id.max(line.id);
                process.add(line);
            }
            kept.processes.push(Arc::new(Mutex::new(process)));
        }
    }

    /// The lines after an id. An id that this node has not reached is from before its restart.
    pub(super) fn page(&self, after: u64, bot_shard: Option<u32>) -> LogPage {
        let kept = self.kept();
        let last_id = kept.last_id;
        let has_run_bot = !kept.processes.is_empty();
        let is_wanted = |(id, line): &&(u64, LogLine)| {
            (*id > after || after > last_id)
                && bot_shard.is_none_or(|wanted| wanted == line.bot_shard.unwrap_or(0))
        };
        let mut found = BTreeMap::new();
        for process in &kept.processes {
            let process = process.lock().unpoisoned();
            for (id, line) in process.lines.iter().filter(is_wanted) {
                found.insert(*id, LogLine { crashed: process.has_crashed, ..line.clone() });
            }
        }
        drop(kept);
        let count = found.len();
        let mut bytes = 0;
        let fitting = found.into_values().rev().take_while(|line| {
            bytes += serde_json::to_vec(line).map_or(0, |json| json.len() + 1);
            bytes <= PAGE_BYTES_MAX
        });
        let mut lines: Vec<_> = fitting.collect();
        lines.reverse();
        LogPage { is_cut: lines.len() < count, lines, last_id, has_run_bot }
    }

    fn kept(&self) -> MutexGuard<'_, KeptOutput> {
        self.kept.lock().unpoisoned()
    }
}

impl KeptOutput {
    fn forget_oldest(&mut self) {
        let mut ended = Vec::<(Option<u32>, ProcessProgress)>::new();
        self.processes.reverse();
        self.processes.retain(|process| {
            if Arc::strong_count(process) > 1 {
                return true;
            }
            let KeptProcess { bot_shard, progress, .. } = *process.lock().unpoisoned();
            let later = || ended.iter().filter(|other| other.0 == bot_shard);
            let is_wanted = later().count() < ENDED_MAX || later().all(|other| other.1 < progress);
            let fits = is_wanted && ended.len() < ENDED_IN_ALL_MAX;
            if fits {
                ended.push((bot_shard, progress));
            }
            fits
        });
        self.processes.reverse();
    }
}

impl KeptProcess {
    fn add(&mut self, SavedLine { id, at_ms, number, text }: SavedLine) {
        let pid = self.pid;
        let bot_shard = self.bot_shard;
        self.bytes += text.len();
        self.lines
            .push_back((id, LogLine { at_ms, bot_shard, pid, number, text, ..LogLine::default() }));
        while self.lines.len() > LINES_MAX || self.bytes > BYTES_MAX {
            let Some((_, oldest)) = self.lines.pop_front() else { break };
            self.bytes -= oldest.text.len();
        }
    }

    fn saved(&self) -> SavedProcess {
        let line =
            |(id, LogLine { at_ms, number, text, .. })| SavedLine { id, at_ms, number, text };
        let lines = self.lines.iter().cloned().map(line).collect();
        SavedProcess {
            pid: self.pid,
            bot_shard: self.bot_shard,
            progress: self.progress,
            has_crashed: self.has_crashed,
            lines,
        }
    }
}

impl ProcessOutput {
    pub(crate) fn push(&self, text: String, at_ms: UnixMillis) {
        let mut kept = self.0.output.kept();
        let mut process = self.0.kept.lock().unpoisoned();
        let number = process.lines.back().map_or(1, |(_, last)| last.number + 1);
        kept.last_id += 1;
        process.add(SavedLine { id: kept.last_id, at_ms, number, text });
    }
}

impl Drop for RunningProcess {
    fn drop(&mut self) {
        let mut process = self.kept.lock().unpoisoned();
        if process.progress == ProcessProgress::Passed && self.started.elapsed() >= LASTED_FROM {
            process.progress = ProcessProgress::Lasted;
        }
        self.output.ended.notify_one();
    }
}

/// Asks all nodes. The cursor has the id of each node's last line.
pub(super) async fn collect(view: &NodeView, state: Arc<State>, request: LogsRequest) -> LogsView {
    let positions = request.after.split('_').filter_map(|position| position.split_once('-'));
    let seen: BTreeMap<&str, u64> =
        positions.filter_map(|(node, id)| Some((node, id.parse().ok()?))).collect();
    let after = |node: NodeId| seen.get(node.to_string().as_str()).copied().unwrap_or(0);
    let mut asked = Vec::new();
    for (id, node) in state.nodes() {
        asked.push(ask(view, *id, node, after(*id), request.bot_shard));
    }
    let pages = join_all(asked).await;
    let mut logs = LogsView::default();
    let mut cursor = Vec::new();
    let mut has_run_bot = false;
    for ((id, NodeRecord { name, .. }), page) in state.nodes().iter().zip(pages) {
        let page = page.unwrap_or_else(|why| {
            logs.notes.push(format!("the output on {name} is missing: {why}"));
            LogPage { last_id: after(*id), has_run_bot: true, ..LogPage::default() }
        });
        if page.is_cut {
            logs.notes.push(format!(
                "older lines on {name} are left out: choose one copy with --bot-shard"
            ));
        }
        has_run_bot |= page.has_run_bot;
        cursor.push(format!("{id}-{}", page.last_id));
        logs.lines
            .extend(page.lines.into_iter().map(|line| LogLine { node: name.clone(), ..line }));
    }
    if !has_run_bot {
        logs.notes.push(
            "no node has started the bot; only the output of a command after -- is kept".to_owned(),
        );
    }
    logs.lines.sort_by_key(|line| line.at_ms);
    LogsView { cursor: cursor.join("_"), ..logs }
}

async fn ask(
    view: &NodeView,
    id: NodeId,
    node: &NodeRecord,
    after: u64,
    bot_shard: Option<u32>,
) -> Result<LogPage, &'static str> {
    if id == view.me {
        return Ok(view.output.page(after, bot_shard));
    }
    if node.presence == NodePresence::Lost {
        return Err("that node is lost");
    }
    view.peer_status.logs(id, after, bot_shard).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::transport::Protocol;

    fn output() -> BotOutput {
        BotOutput::new(&Config::default())
    }

    fn write(process: &ProcessOutput, text: &str, times: usize) {
        (0..times).for_each(|_| process.push(text.to_owned(), UnixMillis(0)));
    }

    fn pids(page: &LogPage) -> Vec<u32> {
        page.lines.iter().map(|line| line.pid).collect()
    }

    #[test]
    fn a_flood_is_bounded_and_leaves_the_lines_before_a_crash() {
        for (text, kept) in [(String::new(), LINES_MAX), ("x".repeat(1_024), 128)] {
            let output = output();
            write(&output.of_process(1, None), "last words", 1);

            write(&output.of_process(2, None), &text, 5_000);

            let lines = output.page(0, None).lines;
            assert_eq!((&*lines[0].text, lines.len()), ("last words", 1 + kept));
            assert_eq!(lines[kept].number, 5_000);
        }
    }

    #[test]
    fn a_crash_loop_displaces_neither_a_running_process_nor_another_bot_shard() {
        let output = output();
        let running = output.of_process(1, Some(0));
        write(&running, "", 1);
        write(&output.of_process(2, Some(1)), "", 1);

        (10..=20).for_each(|pid| write(&output.of_process(pid, Some(0)), "", 1));

        assert_eq!(pids(&output.page(0, None)), [1, 2, 17, 18, 19, 20]);
        assert_eq!(pids(&output.page(0, Some(1))), [2]);
    }

    #[test]
    fn failing_starts_and_a_restart_displace_neither_the_last_process_that_passed_nor_the_last_ready_one()
     {
        let restarted = output();
        let output = output();
        for (pid, has_passed) in [(1, true), (2, true), (3, false), (4, false)] {
            write(&output.of_process(pid, None), "", 1);
            output.note_ready(pid, has_passed);
        }

        restarted.restore(output.saved());
        (10..=20).for_each(|pid| write(&restarted.of_process(pid, None), "", 1));

        assert_eq!(pids(&restarted.page(0, None)), [2, 4, 17, 18, 19, 20]);
        assert_eq!(pids(&restarted.page(output.page(0, None).last_id, None)), [17, 18, 19, 20]);
    }

    #[tokio::test(start_paused = true)]
    async fn processes_that_crash_soon_after_their_trial_do_not_displace_one_that_has_lasted() {
        let output = output();

        for (pid, lasts) in (1..=9).zip([LASTED_FROM].into_iter().chain([Duration::ZERO; 8])) {
            let process = output.of_process(pid, None);
            write(&process, "", 1);
            output.note_ready(pid, true);
            tokio::time::advance(lasts).await;
        }

        assert_eq!(pids(&output.page(0, None)), [1, 6, 7, 8, 9]);
    }

    #[test]
    fn the_lines_of_a_process_say_that_it_has_crashed_also_after_a_restart() {
        let [output, restarted] = [output(), output()];
        (1..=2).for_each(|pid| write(&output.of_process(pid, None), "", 1));

        output.note_crash(1);
        restarted.restore(output.saved());

        let lines = restarted.page(0, None).lines;
        assert_eq!(Vec::from_iter(lines.iter().map(|line| line.crashed)), [true, false]);
    }

    #[test]
    fn a_reader_gets_each_line_once_and_all_after_a_restart() {
        let output = output();
        write(&output.of_process(1, None), "", 1);
        let seen = output.page(0, None).last_id;

        write(&output.of_process(2, None), "", 1);

        assert_eq!(pids(&output.page(seen, None)), [2]);
        assert_eq!(pids(&output.page(u64::MAX, None)), [1, 2]);
    }

    #[test]
    fn an_answer_has_the_newest_lines_that_fit_into_a_frame() {
        let output = output();
        (0..4).for_each(|pid| write(&output.of_process(pid, None), &"\0".repeat(128), 1_000));

        let page = output.page(0, None);

        assert!(page.is_cut && pids(&page).ends_with(&[3]));
        assert!(serde_json::to_vec(&page).unwrap().len() < Protocol::Neighbour.frame_max());
    }
}
