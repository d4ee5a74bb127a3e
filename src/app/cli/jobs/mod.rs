//! `apolo jobs`: shows and changes the job queue from a shell.

mod show;

use std::{io, time::Duration};

use clap::{
    ArgGroup, Args, Subcommand,
    builder::{PossibleValuesParser, TypedValueParser},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, value::RawValue};

use super::{
    CommandFailure,
    client::{AnswerArguments, ApiClient},
    configure::{configure, warn},
    kv::{millis, span, value_of},
    output::{Listing, say, say_json},
    values,
};
use apolo_ports::api::{
    JobAdded, JobRow, JobSelection, JobState, JobToAdd, JobsChanged, JobsRequest, QueueRow,
    QueuesView, ScheduleRow,
};

use apolo_base::model::{JobId, UnixMillis, text};
use apolo_consensus::state::jobs::{JobPriority, JobRate};

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    common: AnswerArguments,
}

const EXAMPLES: &str = "\
Examples:
  apolo jobs                                      count the jobs of every queue
  apolo jobs list --state failed                  list failed jobs, with their errors
  apolo jobs show 17                              show one job with its data
  apolo jobs add mail welcome '{\"user\": 1}'       add a job, and print its id
  apolo jobs add mail digest --delay 5m           add one that starts in 5 minutes
  apolo jobs retry --all-failed mail              retry all failed jobs of a queue
  apolo jobs remove 17 18                         remove jobs; running ones are cancelled
  apolo jobs pause mail                           start no more jobs of a queue
  apolo jobs limit mail --at-once 10 --rate 40/s  limit a queue over all nodes
  apolo jobs schedule mail digest '0 9 * * 1-5' --zone Europe/Berlin
                                                  add a job at 9:00 on weekdays

With --endpoint, all of these commands need APOLO_API_TOKEN.";

#[derive(Debug, Subcommand)]
enum Command {
    /// List jobs, oldest first
    List(List),
    /// Show a job with its data
    Show(Show),
    /// Add a job, and print its id
    Add(Add),
    /// Let failed jobs run again
    Retry(Selection),
    /// Remove jobs; those that run are cancelled
    Remove(Selection),
    /// Start no more jobs of a queue; those that run are not stopped
    Pause(Queue),
    /// Start jobs of a paused queue again
    Resume(Queue),
    /// Limit how many jobs of a queue run or start, over all nodes
    Limit(Limit),
    /// Add a job again and again, by a cron pattern
    Schedule(Schedule),
    /// End a schedule; its last job stays
    Unschedule(Unschedule),
    /// List all schedules
    Schedules(AnswerArguments),
}

#[derive(Args, Debug)]
struct List {
    /// Only jobs of this queue
    #[arg(short, long, value_name = "NAME")]
    queue: Option<String>,
    /// Only jobs in this state: waiting, running, delayed or failed
    #[arg(long, value_parser = one_of::<JobState>(STATES), hide_possible_values = true)]
    state: Option<JobState>,
    /// Only jobs with a higher id
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "ID")]
    after: u64,
    /// Maximum number of jobs [default: all]
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Read this node's copy, which needs no quorum but may be outdated
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    common: AnswerArguments,
}

#[derive(Args, Debug)]
struct Show {
    /// Id of the job, as `apolo jobs list` shows it
    id: u64,
    /// Read this node's copy, which needs no quorum but may be outdated
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    common: AnswerArguments,
}

#[derive(Args, Debug)]
struct Add {
    /// The queue, which need not be created
    queue: String,
    /// What kind of job it is, for its worker
    name: String,
    /// What the worker gets, as JSON; `-` reads it from stdin
    #[arg(default_value = "null", allow_hyphen_values = true)]
    data: String,
    /// Start the job no earlier than after this time, such as 90s or 12h
    #[arg(long, value_name = "TIME", value_parser = delay, allow_hyphen_values = true)]
    delay: Option<Duration>,
    /// Start it no earlier than at this time, such as 2026-12-24T18:00:00+01:00
    #[arg(long, value_name = "TIME", value_parser = date, conflicts_with = "delay")]
    at: Option<UnixMillis>,
    /// Start it before or after other jobs: high, normal or low
    #[arg(
        long,
        default_value = "normal",
        value_parser = one_of::<JobPriority>(PRIORITIES),
        hide_possible_values = true
    )]
    priority: JobPriority,
    /// How often it may be tried [default: the worker decides]
    #[arg(long, value_name = "COUNT")]
    attempts: Option<u16>,
    /// Add it only if the queue has no other job with this key, except for failed ones
    #[arg(long, value_name = "KEY")]
    once: Option<String>,
    #[command(flatten)]
    common: AnswerArguments,
}

#[derive(Args, Debug)]
struct Selection {
    /// Ids of the jobs, as `apolo jobs list` shows them
    #[arg(required_unless_present = "all_failed", value_name = "ID")]
    ids: Vec<u64>,
    /// All failed jobs of this queue
    #[arg(long, conflicts_with = "ids", value_name = "QUEUE")]
    all_failed: Option<String>,
    #[command(flatten)]
    common: AnswerArguments,
}

#[derive(Args, Debug)]
struct Queue {
    /// The queue
    queue: String,
    #[command(flatten)]
    common: AnswerArguments,
}

#[derive(Args, Debug)]
#[command(
    group = ArgGroup::new("limits").args(["at_once", "rate", "none"]).required(true).multiple(true),
    after_help = "The new limits replace the earlier ones, so name both if you want both."
)]
struct Limit {
    /// The queue
    queue: String,
    /// How many of its jobs run at once, on all nodes together
    #[arg(long, value_name = "COUNT")]
    at_once: Option<u32>,
    /// How many of its jobs start in a time, evenly spread, such as 40/s or 5/10m
    #[arg(long, value_name = "RATE", value_parser = rate)]
    rate: Option<JobRate>,
    /// Remove all limits
    #[arg(long, conflicts_with_all = ["at_once", "rate"])]
    none: bool,
    #[command(flatten)]
    common: AnswerArguments,
}

const PATTERN: &str = "\
The pattern has five fields: minute, hour, day of the month, month, day of the week. A
sixth one in front stands for seconds. A time is skipped while the last job has not ended.
If several were missed, one job is added.";

#[derive(Args, Debug)]
#[command(after_help = PATTERN)]
struct Schedule {
    /// The queue
    queue: String,
    /// What kind of job it is; a schedule with the same queue and name is replaced
    name: String,
    /// Cron pattern, such as '0 9 * * 1-5' for 9:00 on weekdays
    pattern: String,
    /// What the worker gets, as JSON; `-` reads it from stdin
    #[arg(default_value = "null", allow_hyphen_values = true)]
    data: String,
    /// Time zone of the pattern
    #[arg(long, default_value = "UTC", value_name = "NAME")]
    zone: String,
    #[command(flatten)]
    common: AnswerArguments,
}

#[derive(Args, Debug)]
struct Unschedule {
    /// The queue
    queue: String,
    /// The job's name
    name: String,
    #[command(flatten)]
    common: AnswerArguments,
}

/// Parses a time with its offset.
fn date(text: &str) -> Result<UnixMillis, String> {
    let wrong = |error| format!("expected a time such as 2026-12-24T18:00:00+01:00: {error}");
    let at = text.parse::<jiff::Timestamp>().map_err(wrong)?;
    u64::try_from(at.as_millisecond()).map(UnixMillis).map_err(|_| "it is before 1970".to_owned())
}

/// Parses a delay. A script may have computed it, so one that is over already means at once.
fn delay(text: &str) -> Result<Duration, String> {
    let (length, is_over) = text.strip_prefix('-').map_or((text, false), |rest| (rest, true));
    let length = values::duration(length)?;
    Ok(if is_over { Duration::ZERO } else { length })
}

const STATES: &[&str] = &["waiting", "running", "delayed", "failed"];
const PRIORITIES: &[&str] = &["high", "normal", "low"];

/// Parses one of these names as the API does.
fn one_of<T: DeserializeOwned + Clone + Send + Sync + 'static>(
    names: &'static [&'static str],
) -> impl TypedValueParser<Value = T> {
    let names = PossibleValuesParser::new(names.iter().copied());
    names.try_map(|name| serde_json::from_value::<T>(Value::String(name)))
}

/// A client, and how to print answers.
#[derive(Debug)]
struct Asking {
    client: ApiClient,
    json: bool,
}

impl Asking {
    fn new(AnswerArguments { json, flags }: AnswerArguments) -> Result<Self, CommandFailure> {
        Ok(Self { client: ApiClient::new(&configure(flags)?)?, json })
    }

    async fn ask<T: DeserializeOwned>(&self, request: JobsRequest) -> Result<T, CommandFailure> {
        let answer = self.client.post(&["jobs"], &request).await;
        if request.only_reads() { answer } else { answer.map_err(CommandFailure::of_change) }
    }
}

pub(super) async fn run(Arguments { command, common }: Arguments) -> Result<(), CommandFailure> {
    match command {
        None => queues(common).await,
        Some(Command::List(arguments)) => list(arguments).await,
        Some(Command::Show(arguments)) => show(arguments).await,
        Some(Command::Add(arguments)) => add(arguments).await,
        Some(Command::Retry(selection)) => retry(selection).await,
        Some(Command::Remove(selection)) => remove(selection).await,
        Some(Command::Pause(Queue { queue, common })) => {
            set(common, JobsRequest::Pause { queue }).await
        }
        Some(Command::Resume(Queue { queue, common })) => {
            set(common, JobsRequest::Resume { queue }).await
        }
        Some(Command::Limit(Limit { queue, at_once, rate, none: _, common })) => {
            set(common, JobsRequest::Limit { queue, at_once, rate }).await
        }
        Some(Command::Schedule(arguments)) => schedule(arguments).await,
        Some(Command::Unschedule(arguments)) => unschedule(arguments).await,
        Some(Command::Schedules(common)) => schedules(common).await,
    }
}

async fn queues(common: AnswerArguments) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    let view: QueuesView = asking.ask(JobsRequest::Queues { local: false }).await?;
    if asking.json { say_json(&view) } else { say(show::queues(&view)) }
}

/// Lists jobs. A node returns a long list in parts, so it is asked until there is no more.
async fn list(arguments: List) -> Result<(), CommandFailure> {
    let List { queue, state, after, limit, local, common } = arguments;
    let asking = Asking::new(common)?;
    let mut listing = Listing::new(show::JOBS, asking.json);
    let mut after = JobId(after);
    let mut left = limit.unwrap_or(usize::MAX);
    while left > 0 {
        let list = JobsRequest::List { queue: queue.clone(), state, after, most: left, local };
        let rows: Vec<JobRow> = asking.ask(list).await?;
        let Some(last) = rows.last() else { break };
        after = last.id;
        left = left.saturating_sub(rows.len());
        if !listing.page(&rows, show::job)? {
            return Ok(());
        }
    }
    listing.end()
}

async fn show(Show { id, local, common }: Show) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    match asking.ask::<Option<JobRow>>(JobsRequest::Show { job: JobId(id), local }).await? {
        Some(row) if asking.json => say_json(&row),
        Some(row) => say(show::details(&row)),
        None => Err(CommandFailure::failed(format!("there is no job {id}"))
            .help("It is done, or was removed. `apolo jobs list` shows all jobs.")),
    }
}

async fn add(arguments: Add) -> Result<(), CommandFailure> {
    let Add { queue, name, data, delay, at, priority, attempts, once, common } = arguments;
    let data = data_of(data)?;
    let delay_ms = delay.filter(|delay| !delay.is_zero()).map_or(0, millis);
    let job = JobToAdd {
        queue,
        name,
        data,
        delay_ms,
        at,
        priority,
        attempts,
        once,
        once_per_event: None,
    };
    let asking = Asking::new(common)?;
    let added: Vec<JobAdded> = asking.ask(JobsRequest::Add { jobs: vec![job] }).await?;
    if asking.json {
        return say_json(&added);
    }
    for JobAdded { id, is_new } in added {
        if !is_new {
            warn("the queue already has a job with this key, so none was added; this is its id");
        }
        say(id)?;
    }
    Ok(())
}

async fn schedule(arguments: Schedule) -> Result<(), CommandFailure> {
    let Schedule { queue, name, pattern, data, zone, common } = arguments;
    let data = data_of(data)?;
    let asking = Asking::new(common)?;
    let request = JobsRequest::Schedule { queue, name, pattern, zone, data };
    let done: JobsChanged = asking.ask(request).await?;
    if asking.json { say_json(&done) } else { Ok(()) }
}

async fn unschedule(Unschedule { queue, name, common }: Unschedule) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    let request = JobsRequest::Unschedule { queue: queue.clone(), name: name.clone() };
    let done: JobsChanged = asking.ask(request).await?;
    if done.changed == 0 {
        let why = format!("queue {queue:?} has no schedule {name:?}");
        return Err(CommandFailure::failed(why).help("`apolo jobs schedules` lists all of them."));
    }
    if asking.json { say_json(&done) } else { Ok(()) }
}

async fn schedules(common: AnswerArguments) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    let rows: Vec<ScheduleRow> = asking.ask(JobsRequest::Schedules { local: false }).await?;
    if asking.json { say_json(&rows) } else { say(show::schedules(&rows)) }
}

/// JSON from the command line or from stdin.
fn data_of(text: String) -> Result<Box<RawValue>, CommandFailure> {
    let text = match &*text {
        "-" => text_of(io::stdin().lock())?,
        _ => text,
    };
    RawValue::from_string(text).map_err(|error| {
        CommandFailure::usage(format!("the job's data is not JSON: {error}"))
            .help("Text needs quotes of its own: apolo jobs add mail welcome '\"ada\"'")
    })
}

fn text_of(input: impl io::Read) -> Result<String, CommandFailure> {
    let bytes = value_of(input)?.bytes().expect("the value was made from bytes");
    text::decode(&bytes)
        .map_err(|why| CommandFailure::usage(format!("can't read the job's data: {why}")))
}

impl Selection {
    fn parts(self) -> (JobSelection, AnswerArguments) {
        let Self { ids, all_failed, common } = self;
        let ids = || JobSelection::Jobs(ids.into_iter().map(JobId).collect());
        (all_failed.map_or_else(ids, JobSelection::AllFailed), common)
    }
}

async fn retry(selection: Selection) -> Result<(), CommandFailure> {
    let (selection, common) = selection.parts();
    let asking = Asking::new(common)?;
    let done: JobsChanged = asking.ask(JobsRequest::Retry(selection)).await?;
    if asking.json {
        say_json(&done)?;
    } else if done.changed > 0 || done.unchanged == 0 {
        say(show::changed("retried", done.changed))?;
    }
    if done.unchanged == 0 {
        return Ok(());
    }
    let why = format!("{} can't be retried", show::jobs(done.unchanged));
    Err(CommandFailure::failed(why).help(
        "Only failed jobs can be retried, while the queue has room and no other job with their key. \
         `apolo jobs list` shows the state of each job.",
    ))
}

async fn remove(selection: Selection) -> Result<(), CommandFailure> {
    let (selection, common) = selection.parts();
    let asking = Asking::new(common)?;
    let done: JobsChanged = asking.ask(JobsRequest::Remove(selection)).await?;
    if asking.json { say_json(&done) } else { say(show::changed("removed", done.changed)) }
}

/// Changes a queue's settings, and prints what is in force now.
async fn set(common: AnswerArguments, request: JobsRequest) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    let row: QueueRow = asking.ask(request).await?;
    if row.waiting + row.running + row.delayed + row.failed + row.slots == 0 {
        // It may be a misspelled name.
        warn(&format!("the queue {:?} has no jobs and no workers", row.queue));
    }
    if asking.json { say_json(&row) } else { say(show::settings(&row)) }
}

/// So many jobs in a time: `40/s`, `5/10m`.
fn rate(text: &str) -> Result<JobRate, String> {
    let wrong = || format!("{text:?} is not a rate; try 40/s or 5/10m");
    let (jobs, time) = text.split_once('/').ok_or_else(wrong)?;
    let jobs = jobs.trim().parse::<u32>().ok().filter(|jobs| *jobs > 0).ok_or_else(wrong)?;
    let time = if time.starts_with(|c: char| c.is_ascii_digit()) {
        time.to_owned()
    } else {
        format!("1{time}")
    };
    let time = span(&time).map_err(|why| format!("{}. As for {time:?}, {why}", wrong()))?;
    let per_ms = u32::try_from(millis(time)).map_err(|_| wrong())?;
    Ok(JobRate { jobs, per_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_a_number_of_jobs_and_a_time() {
        for (text, jobs, per_ms) in
            [("40/s", 40, 1_000), ("5/10m", 5, 600_000), ("1/500ms", 1, 500)]
        {
            assert_eq!(rate(text), Ok(JobRate { jobs, per_ms }), "{text}");
            assert_eq!(show::rate(JobRate { jobs, per_ms }), text);
        }
        assert!(rate("5/M").unwrap_err().contains("1min or 1months"));
        for wrong in ["40", "0/s", "s/40", "40/", "40/year ago", "1/5000h"] {
            assert!(rate(wrong).is_err_and(|why| why.contains("try 40/s")), "{wrong}");
        }
    }

    #[test]
    fn json_from_windows_is_taken() {
        let text = text_of("\u{feff}{\r\n\"a\": 1}\r\n".as_bytes()).unwrap();

        assert_eq!(data_of(text).unwrap().get(), "{\n\"a\": 1}");
        assert_eq!(text_of(&b"\xff\xfe{\0}\0"[..]).unwrap(), "{}");
        assert!(text_of(&b"\"caf\xe9\""[..]).unwrap_err().message().contains("UTF-8"));
    }

    #[test]
    fn a_delay_may_be_over_or_have_a_fraction() {
        let micros = ["-5s", "0s", "1500.5ms"].map(|text| delay(text).unwrap().as_micros());

        assert_eq!(micros, [0, 0, 1_500_500]);
        assert!(delay("--json").is_err());
    }

    #[test]
    fn data_that_is_not_json_is_refused_with_an_example() {
        let refused = data_of("ada".to_owned()).unwrap_err();

        assert!(refused.message().contains("not JSON"), "{refused}");
        assert!(refused.to_string().contains("quotes of its own"), "{refused}");
        assert_eq!(data_of("{\"a\": 1}".to_owned()).unwrap().get(), "{\"a\": 1}");
    }
}
