//! Bots whose processes report that they are ready and alive.

use Library::{DiscordJs, DiscordPy};

use super::*;

/// Every message of a crash, a deploy and a lost machine gets an answer.
async fn loses_nothing(library: Library, habit: (&str, &str)) {
    let habits = [("prepares", "2"), habit];
    let Some((mut machines, _)) = cluster_with(library, &habits, "--intents ALL").await else {
        return;
    };

    for trouble in [|_| Trouble::BotCrashes, Trouble::Deploy, Trouble::PowerOff] {
        // Discord sends a guild's members only once in 30 s, so no trouble may interrupt its answer.
        if matches!(habit.1, "voice" | "members") {
            let have_ended =
                |nth| machines.reported(nth, "awaited ") == machines.reported(nth, "ready ");
            until("each listener has Discord's answer", async || (0..3).all(have_ended)).await;
        }
        let at = machines.places(0).await[0];
        let deploys = machines.suffer(&[(0, trouble(at))]).await;

        assert!(deploys.iter().all(|output| output.status.success()), "{deploys:?}");
        machines.answers().await;
        machines.assert_nothing_lost().await;
    }
}

macro_rules! lose_nothing {
    ($($name:ident: $library:expr, $habit:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "long"]
        async fn $name() {
            loses_nothing($library, $habit).await;
        }
    )*};
}

lose_nothing! {
    events_wait_for_discord_js: DiscordJs, ("library", "discord.js");
    events_wait_for_discord_py: DiscordPy, ("library", "discord");
    events_wait_for_eris: DiscordJs, ("library", "eris");
    events_wait_for_oceanic: DiscordJs, ("library", "oceanic.js");
    events_wait_for_disnake: DiscordPy, ("library", "disnake");
    events_wait_for_hikari: DiscordPy, ("library", "hikari");
    events_wait_for_a_client_in_another_thread: DiscordJs, ("threads", "");
    a_js_listener_may_never_end: DiscordJs, ("awaits", "forever");
    a_py_listener_may_never_end: DiscordPy, ("awaits", "forever");
    a_js_listener_may_join_a_voice_channel: DiscordJs, ("awaits", "voice");
    a_py_listener_may_join_a_voice_channel: DiscordPy, ("awaits", "voice");
    a_js_listener_may_fetch_members: DiscordJs, ("awaits", "members");
    a_py_listener_may_fetch_members: DiscordPy, ("awaits", "members");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_bot_that_hangs_beside_its_sockets_threads_is_restarted_and_loses_nothing() {
    let habits = [("threads", "")];
    let flags = format!("{PATIENT} --hang-timeout 8s");
    let Some((mut machines, at)) = cluster_with(DiscordJs, &habits, &flags).await else { return };

    machines.suffer(&[(0, Trouble::BotHangs)]).await;

    until("the end", async || machines.nodes.log(at).contains("it hung")).await;
    machines.answers().await;
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_manager_counts_the_guilds_of_all_six_shards_during_a_deploy() {
    let library = Library::ShardingManager;
    let habits = [("counts", "6")];
    let Some((machines, at)) = cluster_with(library, &habits, PATIENT).await else { return };

    machines.succeed(at, "apolo deploy");

    machines.assert_nothing_lost().await;
    let mut counts = machines.reported(at, "counted ");
    counts.dedup();
    let guilds = machines.nodes.guilds();
    let count =
        |shard| guilds.iter().filter(|guild| (guild.0 >> 22) % 6 == shard).count().to_string();
    assert_eq!(counts, [[0, 1, 2, 3, 4, 5].map(count).join(",")]);
}
