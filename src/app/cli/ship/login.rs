//! Runs a script as a login would.

/// The variable that has the script. bash, zsh and fish would each read the script itself in their own way.
pub(super) const SCRIPT_VARIABLE: &str = "APOLO_SHIP_START";

/// What any login shell is given with `-c`.
pub(super) const RUN_SCRIPT: &str = r#"exec sh -c "$APOLO_SHIP_START""#;

/// The beginning of each script. Most profiles load nvm only for a terminal.
pub(super) const LOAD_NVM: &str = r#"export NVM_DIR="${NVM_DIR:-$HOME/.nvm}"; if [ -s "$NVM_DIR/nvm.sh" ]; then . "$NVM_DIR/nvm.sh" </dev/null; fi"#;

/// What ssh runs on a machine. It has none of the owner's text, which follows as JSON.
pub(super) fn remote_command() -> String {
    format!(
        "env {SCRIPT_VARIABLE}='{LOAD_NVM}; exec apolo ship --steps' $SHELL -l -c '{RUN_SCRIPT}'"
    )
}
