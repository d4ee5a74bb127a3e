//! tracing's macros, with a target that does not name the wing.
//!
//! Operators filter by targets such as `apolo::gateway`, also in subscribers of their own. tracing would use the
//! module's private path, `apolo::discord::gateway`.

/// How a module's path begins, and how its target begins. The first match counts.
const PREFIXES: [(&str, &str); 9] = [
    // Operators' filters and the short log know the supervisor by these names.
    ("apolo::app::supervisor::copies", "apolo::cli::launch::copies"),
    ("apolo::app::supervisor", "apolo::cli::launch::supervise"),
    ("apolo::app::", "apolo::"),
    ("apolo::base::", "apolo::"),
    ("apolo::consensus::", "apolo::"),
    ("apolo::discord::", "apolo::"),
    ("apolo::ports::", "apolo::"),
    ("apolo::services::", "apolo::"),
    ("apolo::shards::", "apolo::"),
];

/// A longer target does not compile.
const TARGET_BYTES_MAX: usize = 64;

/// The target of a module's log lines. It is made at compile time, because tracing keeps it in a static.
pub(crate) struct LogTarget {
    bytes: [u8; TARGET_BYTES_MAX],
    length: usize,
}

impl LogTarget {
    pub(crate) const fn of(module_path: &str) -> Self {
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

    pub(crate) const fn as_str(&self) -> &str {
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

macro_rules! event {
    ($level:ident, $($line:tt)+) => {{
        const TARGET: &$crate::base::log::LogTarget = &$crate::base::log::LogTarget::of(module_path!());
        tracing::event!(target: TARGET.as_str(), tracing::Level::$level, { $($line)+ })
    }};
}

macro_rules! debug {
    ($($line:tt)+) => { $crate::base::log::event!(DEBUG, $($line)+) };
}

macro_rules! info {
    ($($line:tt)+) => { $crate::base::log::event!(INFO, $($line)+) };
}

macro_rules! warning {
    ($($line:tt)+) => { $crate::base::log::event!(WARN, $($line)+) };
}

macro_rules! error {
    ($($line:tt)+) => { $crate::base::log::event!(ERROR, $($line)+) };
}

// A macro that is defined as `warn` could not be told from the attribute here.
pub(crate) use {debug, error, event, info, warning as warn};

#[cfg(test)]
mod tests {
    use super::LogTarget;

    #[test]
    fn a_target_is_the_path_of_its_module_without_the_wing() {
        for (path, target) in [
            ("apolo::discord::gateway::connection", "apolo::gateway::connection"),
            ("apolo::app::apolo", "apolo::apolo"),
            ("apolo::app::cli::shards", "apolo::cli::shards"),
            ("apolo::app::supervisor::copies", "apolo::cli::launch::copies"),
            ("apolo::app::supervisor::deploy", "apolo::cli::launch::supervise::deploy"),
            ("apolo::simulator::server", "apolo::simulator::server"),
            ("apolo", "apolo"),
        ] {
            assert_eq!(LogTarget::of(path).as_str(), target);
        }
    }
}
