//! Fetches from the clone's origin, and finds the commit for a name.

use std::time::Duration;

use crate::app::cli::ship::{
    git::Git,
    machine::{channel::Reporter, program},
    protocol::{Commit, Revision},
};

/// Submodules are fetched after the checkout, because the commit may change their addresses.
const FETCH: [&str; 6] =
    ["fetch", "--quiet", "--force", "--prune", "--tags", "--no-recurse-submodules"];

/// What a plain clone fetches. A shallow one has only one branch.
const ALL_BRANCHES: &str = "+refs/heads/*:refs/remotes/origin/*";

/// Needs no network for an exact commit that the clone has.
pub(super) async fn fetch(
    git: &Git,
    revision: &Revision,
    limit: Duration,
    reporter: &Reporter,
) -> Result<Commit, String> {
    if matches!(revision, Revision::Exactly(_))
        && let Some(commit) = find(git, revision).await
    {
        return Ok(commit);
    }
    reporter.doing("fetching").await;
    let run = async |more: &[&str]| {
        program::run("git fetch", &mut git.command(&[&FETCH, more].concat()), limit, reporter).await
    };
    // Without a name, git takes the remote of the upstream branch, or origin.
    run(&[]).await?;
    let may_be_id = match revision {
        Revision::Upstream => {
            let missing = "the folder has no upstream branch; name a branch with --ref";
            return find(git, revision).await.ok_or_else(|| missing.to_owned());
        }
        Revision::Named(name) => is_hexadecimal(name),
        Revision::Exactly(_) => true,
    };
    let branches = git.settings("remote.origin.fetch").await;
    if !branches.is_empty() && !branches.iter().any(|fetched| fetched == ALL_BRANCHES) {
        run(&["origin", ALL_BRANCHES]).await?;
    }
    if may_be_id
        && find(git, revision).await.is_none()
        && git.text(&["rev-parse", "--is-shallow-repository"]).await? == "true"
    {
        run(&["--unshallow"]).await?;
    }
    find(git, revision).await.ok_or_else(|| match revision {
        Revision::Exactly(commit) => format!("its origin does not have {commit}"),
        _ => format!("its origin has no branch, tag or commit {:?}", name(revision)),
    })
}

async fn find(git: &Git, revision: &Revision) -> Option<Commit> {
    let Revision::Named(wanted) = revision else { return git.resolve(name(revision)).await };
    for candidate in candidates(wanted) {
        if let Some(commit) = git.resolve(&candidate).await {
            return Some(commit);
        }
    }
    None
}

fn name(revision: &Revision) -> &str {
    match revision {
        Revision::Upstream => "@{upstream}",
        Revision::Named(name) => name,
        Revision::Exactly(commit) => commit.id(),
    }
}

/// What `--ref` may stand for. A local branch would be out of date.
fn candidates(name: &str) -> Vec<String> {
    let places = ["refs/remotes/origin/", "refs/tags/", "refs/remotes/"];
    let mut candidates: Vec<_> = places.iter().map(|place| format!("{place}{name}")).collect();
    if is_hexadecimal(name) {
        candidates.push(name.to_owned());
    }
    candidates
}

fn is_hexadecimal(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_never_reaches_git_as_an_option() {
        assert!(candidates("--all").iter().all(|name| name.starts_with("refs/")));
        assert_eq!(candidates("0a1b2c3").last().unwrap(), "0a1b2c3");
    }
}
