//! Every bound of the job queue, with its reason.

/// The longest data of a job, in bytes: as long as the longest value of the key-value store.
pub const JOB_BYTES_MAX: usize = 64 * 1024;

/// The longest name of a queue or of a job, in bytes: a name for people and for metrics.
pub const JOB_NAME_BYTES_MAX: usize = 64;

/// The longest key that a job is added once for, in bytes: room for a few ids and words.
pub const ONCE_BYTES_MAX: usize = 256;

/// The longest error that is stored with a job, in bytes: the first lines of a message.
pub const ERROR_BYTES_MAX: usize = 256;

/// All jobs that have not failed, in bytes. Every node holds them in memory.
pub const JOBS_BYTES_MAX: u64 = 48 * 1024 * 1024;

/// All failed jobs, in bytes. Beyond that, the oldest are removed.
pub const FAILED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// How long a failed job is stored, in milliseconds: two weeks, so that one can be retried after a holiday.
pub const FAILED_MS_MAX: u64 = 14 * 24 * 60 * 60 * 1_000;

/// The bytes that a job counts in addition to its data, name and key, for its entries in the maps.
pub const JOB_OVERHEAD_BYTES: u64 = 512;

/// Queues of a cluster. Each has rows in `apolo jobs` and in the metrics.
pub const QUEUES_MAX: usize = 256;

/// Schedules of a cluster: each costs the leader some microseconds a second.
pub const SCHEDULES_MAX: usize = 4_096;

/// The longest cron pattern or name of a time zone, in bytes: longer ones mean nothing.
pub const PATTERN_BYTES_MAX: usize = 128;

/// Jobs of one queue that a node runs at once.
pub const SLOTS_MAX: u32 = 4_096;

/// Steps of one batch, and the jobs and writes that they carry. Applying them takes about a millisecond.
pub const JOB_STEPS_MAX: usize = 256;

/// Bytes of one batch's steps: an entry of the log that a failover needs waits behind no longer one.
pub const JOB_BATCH_BYTES_MAX: usize = 96 * 1024;

/// Jobs that one batch starts, returns from lost nodes, or wakes after a delay: as many of each as it has steps. The
/// leader proposes the next batch at once if something is left.
pub const MOVED_MAX: usize = JOB_STEPS_MAX;

/// The longest delay, in milliseconds: a year. Jobs that start later belong in a database.
pub const DELAY_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1_000;

/// The last date, in milliseconds: the end of the year 9999. Today's date in microseconds is far above it.
pub const DATE_MS_MAX: u64 = 253_402_300_799_999;

/// How far a queue with a rate may start jobs ahead, in microseconds: the leader looks every 50 ms, and a rate of
/// 1,000 a second must not become one of 20.
pub(super) const BURST_US: u64 = 100_000;

/// How long a job waits after its worker was lost for the second time, in milliseconds. A job that kills its process
/// must not take down all nodes within seconds.
pub(super) const SECOND_LOSS_MS: u64 = 60_000;

/// How often a job's worker must have been lost for the job to be a suspect. A node runs one suspect at a time, so the
/// last loss of a job that kills its process is not the last loss of the jobs that ran beside it before.
pub(super) const SUSPECT_LOSSES: u8 = LOSSES_MAX - 1;

/// How long after its date a delay ends at the latest, in milliseconds. Nodes know the cluster's clock to within a
/// second, so the date never cuts a delay short. It only decides after a time without a leader.
pub(super) const DUE_MARGIN_MS: u64 = 1_000;

/// The highest id that a backup may have. It leaves room for more ids than a cluster can use, and JavaScript can still
/// tell them apart.
pub(super) const RESTORED_ID_MAX: u64 = 1 << 52;

/// How often a job's worker may be lost. After that it counts as failed.
pub(super) const LOSSES_MAX: u8 = 3;
