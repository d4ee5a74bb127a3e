//! Reads what a process uses: memory, processor time and writes.

use std::{fs, time::Duration};

use crate::Failure;

/// The unit of the times in `/proc/PID/stat` (`USER_HZ`).
const TICK: Duration = Duration::from_millis(10);

/// This process's resident memory, in bytes.
pub(crate) fn own_resident() -> Result<f64, Failure> {
    resident("self")
}

/// A process's resident memory, in bytes.
pub(crate) fn resident(process: &str) -> Result<f64, Failure> {
    memory(process, "VmRSS:")
}

/// A process's resident memory without the pages of files, such as its program, in bytes.
pub(crate) fn anonymous(process: &str) -> Result<f64, Failure> {
    memory(process, "RssAnon:")
}

/// How many bytes a process has sent to disks, in whole pages. The file system's journal is not included.
pub(crate) fn written(process: &str) -> Result<f64, Failure> {
    io_counter(process, "write_bytes: ")
}

/// How many bytes this process has written, whether or not they have reached a disk.
pub(crate) fn passed_to_kernel() -> Result<f64, Failure> {
    io_counter("self", "wchar: ")
}

/// The most resident memory that a process has had, in bytes.
pub(crate) fn peak(process: &str) -> Result<f64, Failure> {
    memory(process, "VmHWM:")
}

/// How long a process has used the processors.
pub(crate) fn processor_time(process: &str) -> Result<Duration, Failure> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The name in parentheses may contain spaces. After it, the user and system times are the 12th and 13th fields.
    let (_, fields) = stat.rsplit_once(')').ok_or("no name")?;
    let times = fields.split_whitespace().skip(11).take(2).map(str::parse::<u32>);
    Ok(TICK * times.sum::<Result<u32, _>>()?)
}

fn io_counter(process: &str, field: &str) -> Result<f64, Failure> {
    let io = fs::read_to_string(format!("/proc/{process}/io"))?;
    Ok(io.lines().find_map(|line| line.strip_prefix(field)).ok_or("no such field")?.parse()?)
}

fn memory(process: &str, field: &str) -> Result<f64, Failure> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)).ok_or("no such field")?;
    let kib: f64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib * 1024.0)
}
