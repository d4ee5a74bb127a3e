//! The value of `--stop-signal`.

use rustix::process::Signal;

use super::Invalid;

/// The signals that programs handle in order to end, by their names without `SIG`.
const SIGNALS: [(&str, Signal); 6] = [
    ("TERM", Signal::TERM),
    ("INT", Signal::INT),
    ("HUP", Signal::HUP),
    ("QUIT", Signal::QUIT),
    ("USR1", Signal::USR1),
    ("USR2", Signal::USR2),
];

pub(super) fn parse(text: &str) -> Result<Signal, Invalid> {
    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    let found = SIGNALS.iter().find(|entry| entry.0 == name);
    found
        .map(|entry| entry.1)
        .ok_or_else(|| Invalid::new("is not a signal that asks a program to end"))
}

pub(super) fn shown(signal: Signal) -> Option<String> {
    SIGNALS.iter().find(|entry| entry.1 == signal).map(|entry| format!("SIG{}", entry.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_read_in_any_case_with_or_without_its_prefix() {
        for text in ["SIGINT", "INT", "int", "SigInt"] {
            assert_eq!(parse(text), Ok(Signal::INT), "{text}");
        }
    }

    #[test]
    fn a_signal_that_no_program_can_handle_is_refused() {
        for text in ["SIGKILL", "STOP", "9", "SIG", "SIGSIGINT"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
