//! Gives any bytes to the readers of settings.

use std::path::Path;

use super::{Config, SETTINGS, file};
use crate::model::{Token, text};

/// Reads the bytes as a settings file, as a secret, and as the value of each setting.
#[doc(hidden)]
pub fn settings(bytes: &[u8]) {
    let Ok(text) = text::decode(bytes) else { return };
    let mut errors = Vec::new();
    let texts = file::parse(Path::new("apolo.toml"), &text, &mut errors);
    assert!(errors.iter().all(|error| !error.to_string().is_empty()));
    let _ = Token::parse(&text);
    let _ = super::dot_env::variables(&text, &super::Environment::default());

    let mut config = Config::default();
    for setting in SETTINGS {
        let value = texts.get(setting.key).map_or(&text, |(value, _)| value);
        let is_taken = (setting.set)(&mut config, text::trimmed(value)).is_ok();
        // What `apolo config` shows can be used as a setting.
        if is_taken && let Some(shown) = (setting.show)(&config) {
            assert!((setting.set)(&mut config, &shown).is_ok(), "{}: {shown:?}", setting.key);
        }
    }
}
