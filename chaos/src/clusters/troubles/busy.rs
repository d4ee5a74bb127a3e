//! Keeps the machine busy, as a large build does.

use std::{hint, io, os::unix::fs::FileExt as _, thread};

use tokio_util::sync::{CancellationToken, DropGuard};

/// With this many, a thread of a node gets about a fifth of a processor.
const THREADS_PER_PROCESSOR: usize = 4;

/// How much is written before each sync: about as much as a linker writes.
const WRITE_BYTES: usize = 64 << 20;

/// Uses all processors and the disk of the temporary directory, until the guard is dropped.
pub(super) fn keep_busy() -> io::Result<DropGuard> {
    let stop = CancellationToken::new();
    let file = tempfile::tempfile()?;
    for _ in 0..thread::available_parallelism()?.get() * THREADS_PER_PROCESSOR {
        let stop = stop.child_token();
        thread::spawn(move || {
            while !stop.is_cancelled() {
                hint::spin_loop();
            }
        });
    }
    let guard = stop.clone().drop_guard();
    thread::spawn(move || {
        let bytes = vec![1; WRITE_BYTES];
        while !stop.is_cancelled() {
            file.write_all_at(&bytes, 0)?;
            file.sync_data()?;
        }
        io::Result::Ok(())
    });
    Ok(guard)
}
