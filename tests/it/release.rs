//! Checks the files that build a release, which otherwise run only for a tag.

use std::process::Command;

const DOCKERFILE: &str = include_str!("../../Dockerfile");

/// With tokio's `test-util`, every reading of the clock takes a lock, and a caller could stop the time.
#[test]
fn a_binary_that_is_built_in_a_clone_has_no_test_clock() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args([
        "tree", "--frozen", "--edges", "normal", "--invert", "tokio", "--depth", "0", "--format",
        "{f}",
    ]);

    let output = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("cargo runs");

    let features = String::from_utf8(output.stdout).expect("text");
    assert!(features.contains("time"), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(!features.contains("test-util"), "{features}");
}

#[test]
fn the_image_takes_the_binary_from_the_folder_of_its_profile() {
    let start = DOCKERFILE.find("case \"$PROFILE\"").expect("it chooses a folder");
    let (end_of_step, _) = DOCKERFILE[start..].split_once("\n\n").expect("a stage follows");
    let script = end_of_step.replace(" cp ", " echo ");

    for (profile, folder) in [("dev", "debug"), ("release", "release"), ("dist", "dist")] {
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).envs([("PROFILE", profile), ("bin", "apolo")]);

        let copied = String::from_utf8(shell.output().expect("a shell").stdout).expect("text");
        assert!(copied.starts_with(&format!("/target/{folder}/apolo ")), "{copied}");
    }
}
