//! The token that consumers authenticate with.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use ring::rand::{SecureRandom as _, SystemRandom};
use thiserror::Error;

use apolo_base::data_dir::{PRIVATE_MODE, replace_file};
use apolo_base::model::{Token, text};

/// The generated token's file in the data directory.
pub const TOKEN_FILE: &str = "bot.token";

/// The number of random bytes in a generated token.
const RANDOM_BYTES: usize = 32;

/// The maximum size of the file. A generated token is shorter.
const FILE_BYTES_MAX: u64 = 4_096;

/// The token could not be read or created.
#[derive(Debug, Error)]
#[error(
    "can't read or create the consumers' token in {path}: {reason}; remove the file, or set APOLO_BOT_TOKEN"
)]
pub struct TokenError {
    path: PathBuf,
    reason: io::Error,
}

/// Reads the token in the data directory, or generates one. Only the owner can read the file.
///
/// # Errors
///
/// [`TokenError`].
pub fn token(directory: &Path) -> Result<Token, TokenError> {
    let path = directory.join(TOKEN_FILE);
    read_or_generate(&path).map_err(|reason| TokenError { path, reason })
}

fn read_or_generate(path: &Path) -> io::Result<Token> {
    if !fs::exists(path)? {
        return generate(path);
    }
    let text = text::read(path, FILE_BYTES_MAX).map_err(io::Error::other)?;
    Token::parse(&text).ok_or_else(|| io::Error::other("it contains no token"))
}

fn generate(path: &Path) -> io::Result<Token> {
    let mut bytes = [0; RANDOM_BYTES];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("the system returned no random bytes"))?;
    let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    replace_file(path, text.as_bytes(), PRIVATE_MODE)?;
    Token::parse(&text).ok_or_else(|| io::Error::other("it contains no token"))
}
