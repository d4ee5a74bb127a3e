//! The clock and the random numbers of the simulation's thread.
//!
//! This program defines two functions of the C library itself. Everything in it gets its time and its randomness from
//! them: tokio's timers and `select!`, openraft's election timeouts, ids, and the order of hash maps. So no code needs
//! a seed or a clock to be passed in, and new code is deterministic without further work. Other threads get the
//! system's answers.

#![expect(unsafe_code, reason = "it defines functions of the C library")]

use std::{
    cell::Cell,
    ffi::{c_int, c_uint, c_void},
    slice,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

/// The monotonic clock at the start of a run. It is not zero, because code subtracts durations from it.
const UPTIME_AT_START: Duration = Duration::from_hours(24);

/// The wall clock at the start of a run: 1 January 2026.
const DATE_AT_START: Duration = Duration::from_secs(1_767_225_600);

/// The true time since the start of the run.
static NOW_NS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The state of the generator. `None` on other threads than the simulation's.
    static GENERATOR: Cell<Option<u64>> = const { Cell::new(None) };
    static ERROR: Cell<ClockError> = const { Cell::new(ClockError::NONE) };
}

/// How far the clocks of a machine are ahead of the true time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockError {
    /// Both clocks.
    pub(crate) drift_ns: i64,
    /// The wall clock, in addition.
    pub(crate) wall_ns: i64,
}

impl ClockError {
    pub(crate) const NONE: Self = Self { drift_ns: 0, wall_ns: 0 };
}

/// Makes this thread the simulation's. It must be new, because std and `rand` keep random numbers for each thread.
pub(crate) fn begin(seed: u64) {
    GENERATOR.set(Some(seed));
}

/// The true time since the start of the run.
pub(crate) fn now() -> Duration {
    Duration::from_nanos(NOW_NS.load(Relaxed))
}

/// The monotonic clock of the running machine.
pub(crate) fn uptime() -> Duration {
    let uptime_ns = (UPTIME_AT_START + now()).as_nanos() as u64;
    Duration::from_nanos(uptime_ns.saturating_add_signed(ERROR.get().drift_ns))
}

pub(crate) fn advance(step: Duration) {
    NOW_NS.fetch_add(step.as_nanos() as u64, Relaxed);
}

/// Lets the thread see the clocks of a machine from now on.
pub(crate) fn set_clock_error(error: ClockError) {
    ERROR.set(error);
}

/// # Safety
///
/// `time` must be valid for a write, as for the C library's function.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    if GENERATOR.get().is_none() {
        // SAFETY: the system call takes the same arguments.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    }
    let mut ns = uptime().as_nanos() as i64;
    if matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE) {
        ns += (DATE_AT_START - UPTIME_AT_START).as_nanos() as i64 + ERROR.get().wall_ns;
    }
    // SAFETY: the caller guarantees it.
    unsafe {
        time.write(libc::timespec { tv_sec: ns / 1_000_000_000, tv_nsec: ns % 1_000_000_000 })
    };
    0
}

/// # Safety
///
/// `buffer` must be valid for writes of `length` bytes, as for the C library's function.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    let Some(state) = GENERATOR.get().filter(|_| length > 0) else {
        // SAFETY: the system call takes the same arguments.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
    };
    // SAFETY: the caller guarantees the room, and the bytes are initialised before they are borrowed.
    let bytes = unsafe {
        buffer.write_bytes(0, length);
        slice::from_raw_parts_mut(buffer.cast::<u8>(), length)
    };
    let mut generator = StdRng::seed_from_u64(state);
    generator.fill(bytes);
    GENERATOR.set(Some(generator.random()));
    length as isize
}
