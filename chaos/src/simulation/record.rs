//! What has happened in this process's run: its trace, a short timeline, counts, and the first failure.

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
    fs::File,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::{self, BufWriter, Write as _},
    mem,
    path::Path,
    sync::LazyLock,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    Layer,
    filter::Targets,
    layer::{Context, SubscriberExt as _},
};

use super::system::now;
use super::world::{Shared, running_machine};

static RECORD: LazyLock<Shared<Record>> = LazyLock::new(Shared::default);

/// The result of one seed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) failure: Option<String>,
    pub(crate) digest: u64,
    pub(crate) simulated: Duration,
    /// How often each fault, pause point and check has occurred.
    pub(crate) counts: BTreeMap<String, u64>,
    #[serde(skip)]
    pub(crate) timeline: Vec<String>,
}

#[derive(Debug, Default)]
struct Record {
    failure: Option<String>,
    digest: DefaultHasher,
    counts: BTreeMap<&'static str, u64>,
    timeline: Vec<String>,
    /// The messages of the nodes' logs.
    logged: Vec<String>,
    file: Option<BufWriter<File>>,
    write_error: Option<io::Error>,
}

/// Lets the nodes' logs and panics into the record.
pub(crate) fn begin(trace: Option<&Path>) -> io::Result<()> {
    let create = |path: &Path| {
        File::create(path).map_err(|error| {
            io::Error::new(error.kind(), format!("can't write {}: {error}", path.display()))
        })
    };
    RECORD.lock().file = trace.map(create).transpose()?.map(BufWriter::new);
    let level = if trace.is_some() { Level::DEBUG } else { Level::INFO };
    let logs = NodeLogs.with_filter(Targets::new().with_target("apolo", level));
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(logs))
        .map_err(io::Error::other)?;
    std::panic::set_hook(Box::new(|panic| fail(panic.to_string().replace('\n', " "))));
    Ok(())
}

pub(crate) fn finish() -> io::Result<Outcome> {
    let Record { failure, digest, counts, timeline, file, write_error, .. } =
        mem::take(&mut *RECORD.lock());
    write_error.map_or(Ok(()), Err)?;
    file.map_or(Ok(()), |mut file| file.flush())?;
    let counts = counts.into_iter().map(|(name, count)| (name.to_owned(), count)).collect();
    Ok(Outcome { failure, digest: digest.finish(), simulated: now(), counts, timeline })
}

pub(crate) fn describe_run(text: String) {
    RECORD.lock().timeline.push(text);
}

/// Adds a line to the timeline and the trace.
pub(crate) fn tell(text: &str) {
    trace(text);
    RECORD.lock().timeline.push(format!("{:8.3} s  {text}", now().as_secs_f64()));
}

/// Adds a line to the trace.
pub(crate) fn trace(text: &str) {
    RECORD.lock().add(text, "", true);
}

pub(crate) fn count(name: &'static str) {
    *RECORD.lock().counts.entry(name).or_default() += 1;
}

/// Ends the run after its current step. Only the first failure is kept.
pub(crate) fn fail(why: String) {
    trace(&why);
    let at = now().as_secs_f64();
    RECORD.lock().failure.get_or_insert_with(|| format!("at {at:.3} s, {why}"));
}

/// How many log lines have had this text.
pub(crate) fn logged(text: &str) -> usize {
    RECORD.lock().logged.iter().filter(|line| line.contains(text)).count()
}

pub(crate) fn has_failed() -> bool {
    RECORD.lock().failure.is_some()
}

impl Record {
    /// `details` are not in the digest, because they name the real ports and folders that a node has.
    fn add(&mut self, text: &str, details: &str, is_in_digest: bool) {
        let now = now();
        let machine = running_machine();
        if is_in_digest {
            (now, machine, text).hash(&mut self.digest);
        }
        let Some(file) = &mut self.file else { return };
        let machine = machine.map_or_else(String::new, |machine| format!("node{machine}"));
        if let Err(error) = writeln!(file, "{:8.3} {machine:5} {text}{details}", now.as_secs_f64())
        {
            self.write_error.get_or_insert(error);
        }
    }
}

struct NodeLogs;

impl<S: Subscriber> Layer<S> for NodeLogs {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = *event.metadata().level();
        let mut line = LogLine { message: format!("{level} "), fields: String::new() };
        event.record(&mut line);
        RECORD.lock().add(&line.message, &line.fields, level <= Level::INFO);
        RECORD.lock().logged.extend((level <= Level::INFO).then_some(line.message));
    }
}

struct LogLine {
    message: String,
    fields: String,
}

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
