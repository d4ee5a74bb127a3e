//! Tests bots as people write them, in the most common Discord libraries. Their code is in `tests/libraries`.
//!
//! `.ci/run` installs the libraries. Without them, these tests skip themselves.

/// Defines a test for each library, in a module with the name of `$test`. It calls `$test(script)`.
macro_rules! for_each_library {
    ($test:ident) => {
        mod $test {
            for_each_library!($test, discord_js, "bot_discordjs.mjs");
            for_each_library!($test, discord_py, "bot_discordpy.py");
            for_each_library!($test, disnake, "bot_disnake.py");
            for_each_library!($test, eris, "bot_eris.mjs");
            for_each_library!($test, hikari, "bot_hikari.py");
            for_each_library!($test, oceanic, "bot_oceanic.mjs");
        }
    };
    ($test:ident, $library:ident, $file:literal) => {
        #[tokio::test(flavor = "multi_thread")]
        async fn $library() {
            let script = crate::libraries::bot::Script($file);
            if script.can_run() {
                super::$test(script).await;
            }
        }
    };
}

pub(crate) mod bot;
mod cluster;
mod crashes;
mod guilds;
mod hello;
mod members;
mod moves;
mod presences;
mod processes;
mod repeats;
mod rest;
mod restarts;
mod service;
mod stage;
mod trial;
mod voice;
