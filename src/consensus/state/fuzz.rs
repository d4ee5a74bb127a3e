//! Gives any bytes to the readers of states and commands.

use super::{decode_command, decode_state, encode_command, encode_state, take_state};
use apolo_base::model::Format;

/// Both readers of a state agree, and what has been read can be written and read again.
pub fn stored(bytes: &[u8]) {
    let state = decode_state(bytes).ok();
    assert!(state == take_state(bytes.to_vec()).ok());
    if let Some(state) = state {
        let _ = (state.health(), state.stored_bytes());
        assert!((Format::FIRST..=Format::MAX).contains(&state.format()));
        if state.format().0 >= bytes[0] {
            assert!(decode_state(&encode_state(&state)).is_ok());
        }
    }
    if let Ok(command) = decode_command(bytes) {
        assert_eq!(decode_command(&encode_command(&command)), Ok(command));
    }
}
