//! tracing's macros, with a target that does not name the crate.
//!
//! Operators filter by targets such as `apolo::gateway`, also in subscribers of their own. tracing would use the
//! module's private path, `apolo_discord::gateway`.

/// How a module's path begins, and how its target begins. The first match counts.
const PREFIXES: [(&str, &str); 8] = [
    ("apolo::app::", "apolo::"),
    ("apolo_base::", "apolo::"),
    ("apolo_consensus::", "apolo::"),
    ("apolo_discord::", "apolo::"),
    ("apolo_ports::", "apolo::"),
    ("apolo_services::", "apolo::"),
    ("apolo_shards::", "apolo::"),
    ("apolo_simulator", "apolo::simulator"),
];

/// A longer target does not compile.
const TARGET_BYTES_MAX: usize = 64;

/// The target of a module's log lines. It is made at compile time, because tracing keeps it in a static.
#[derive(Debug)]
pub struct LogTarget {
    bytes: [u8; TARGET_BYTES_MAX],
    length: usize,
}

impl LogTarget {
    pub const fn of(module_path: &str) -> Self {
        let empty = Self { bytes: [0; TARGET_BYTES_MAX], length: 0 };
        let mut nth = 0;
        while nth < PREFIXES.len() {
            let (path, target) = PREFIXES[nth];
            // `==` and `strip_prefix` can't be used in a constant.
            if let Some((start, rest)) = module_path.split_at_checked(path.len())
                && start.eq_ignore_ascii_case(path)
            {
                return empty.with(target).with(rest);
            }
            nth += 1;
        }
        empty.with(module_path)
    }

    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.length).0) {
            Ok(target) => target,
            Err(_) => unreachable!(),
        }
    }

    const fn with(mut self, text: &str) -> Self {
        let (_, free) = self.bytes.split_at_mut(self.length);
        free.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
        self.length += text.len();
        self
    }
}

#[macro_export]
#[doc(hidden)]
macro_rules! log_event {
    ($level:ident, $($line:tt)+) => {{
        const TARGET: &$crate::log::LogTarget = &$crate::log::LogTarget::of(module_path!());
        $crate::log::tracing::event!(target: TARGET.as_str(), $crate::log::tracing::Level::$level, { $($line)+ })
    }};
}

#[macro_export]
#[doc(hidden)]
macro_rules! log_debug {
    ($($line:tt)+) => { $crate::log_event!(DEBUG, $($line)+) };
}

#[macro_export]
#[doc(hidden)]
macro_rules! log_info {
    ($($line:tt)+) => { $crate::log_event!(INFO, $($line)+) };
}

#[macro_export]
#[doc(hidden)]
macro_rules! log_warn {
    ($($line:tt)+) => { $crate::log_event!(WARN, $($line)+) };
}

#[macro_export]
#[doc(hidden)]
macro_rules! log_error {
    ($($line:tt)+) => { $crate::log_event!(ERROR, $($line)+) };
}

pub use tracing;
pub use {log_debug as debug, log_error as error, log_info as info, log_warn as warn};

#[cfg(test)]
mod tests {
    use super::LogTarget;

    #[test]
    fn a_target_is_the_path_of_its_module_without_the_crate() {
        for (path, target) in [
            ("apolo_discord::gateway::connection", "apolo::gateway::connection"),
            ("apolo::app::apolo", "apolo::apolo"),
            ("apolo::app::cli::shards", "apolo::cli::shards"),
            ("apolo::app::supervisor::copies", "apolo::supervisor::copies"),
            ("apolo_simulator::server", "apolo::simulator::server"),
            ("apolo", "apolo"),
        ] {
            assert_eq!(LogTarget::of(path).as_str(), target);
        }
    }
}
