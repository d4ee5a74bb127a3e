//! The commit that this program was built from. It is in the top crate, so that a new commit rebuilds no other.

/// `None` if `build.rs` has found none.
pub(crate) fn own_commit() -> Option<String> {
    Some(env!("COMMIT_OF_APOLO").to_owned()).filter(|commit| !commit.is_empty())
}
