//! The owner deploys without `apolo ship`, and forgets a step.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_names_a_forgotten_build_and_a_changed_token() {
    let Some(machines) = cluster(Library::DiscordJs, PATIENT).await else { return };
    let at = machines.places(0).await[0];
    let folder = machines.folder(at);
    let other = (at + 1) % 3;
    for (path, text) in [("dist/bot.js", "new".to_owned()), (".git/HEAD", "5f".repeat(20))] {
        fs::create_dir(folder.join(path).parent().unwrap()).unwrap();
        fs::write(folder.join(path), text).unwrap();
    }

    let deploy = machines.succeed(other, "apolo deploy");
    fs::write(folder.join(".git/HEAD"), "60".repeat(20)).unwrap();

    assert!(deploy.contains("in its built files") && !deploy.contains("packages"), "{deploy}");
    until("the commit", async || machines.succeed(other, "apolo status").contains("5f5f5f5")).await;

    // This bot does not read `.env`, so it has to be told to fail.
    fs::write(folder.join(".env"), "DISCORD_TOKEN=a.new.token").unwrap();
    fs::write(folder.join("broken"), "0").unwrap();
    let failed = said(&machines.run(other, "apolo deploy"));

    assert!(failed.contains(&format!("the token in .env has changed on {}", name(at))), "{failed}");
    assert!(failed.contains("Restart") && !failed.contains("restore the code"), "{failed}");
    let status = machines.succeed(other, "apolo status");
    assert!(status.contains("5f5f5f5") && !status.contains("fix or restore"), "{status}");
}
