//! Makes sled's sync durable on Linux.
//!
//! sled regards a buffer as durable once `sync_file_range` has returned, and its segment headers and its reuse of
//! segments rely on that. But that call neither writes the file's metadata nor flushes the drive's cache (sled#1452).
//! sled calls it through the C library, so the linker takes the definition in this file instead, which calls
//! `fdatasync`. This holds for the whole process, and only makes the call stronger.
//!
//! On other systems, sled's own sync is durable.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
};

/// Whether sled's sync is known to be durable.
static IS_REAL: AtomicBool = AtomicBool::new(cfg!(not(target_os = "linux")));

/// Fails if sled's syncs do not arrive here. Call it after sled has flushed a change.
pub(super) fn check() -> io::Result<()> {
    match IS_REAL.load(Ordering::Relaxed) {
        true => Ok(()),
        false => Err(io::Error::other(
            "another definition of `sync_file_range` has replaced apolo's, so a power failure would lose data; \
             link the program without the library that defines it",
        )),
    }
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "replaces a C function, with the same signature")]
mod linux {
    use std::ffi::{c_int, c_uint};

    unsafe extern "C" {
        /// Safe for any number: it touches no memory, and closes no descriptor.
        safe fn fdatasync(descriptor: c_int) -> c_int;
    }

    #[unsafe(no_mangle)]
    extern "C" fn sync_file_range(descriptor: c_int, _: i64, _: i64, _: c_uint) -> c_int {
        super::IS_REAL.store(true, super::Ordering::Relaxed);
        fdatasync(descriptor)
    }
}
