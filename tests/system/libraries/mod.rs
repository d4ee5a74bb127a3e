//! Tests bots as people write them, in the most common Discord libraries. Their code is in `tests/libraries`.
//!
//! `.ci/run` installs the libraries. Without them, these tests skip themselves.

/// Defines a test for each library, in a module with the port's name. It calls `$test(script, port)`.
///
/// On the per-node port, which users are told to avoid, the less common libraries are long tests.
macro_rules! for_each_library {
    ($test:ident) => {
        mod $test {
            for_each_library!($test, on_the_gateway, Gateway);
            for_each_library!($test, on_the_per_node_port, PerNode, ignore = "long");
        }
    };
    ($test:ident, $module:ident, $port:ident $(, $rare:meta)?) => {
        mod $module {
            for_each_library!(@one $test, $port, discord_js, "bot_discordjs.mjs");
            for_each_library!(@one $test, $port, discord_py, "bot_discordpy.py");
            for_each_library!(@one $test, $port, disnake, "bot_disnake.py" $(, $rare)?);
            for_each_library!(@one $test, $port, eris, "bot_eris.mjs" $(, $rare)?);
            for_each_library!(@one $test, $port, hikari, "bot_hikari.py" $(, $rare)?);
            for_each_library!(@one $test, $port, oceanic, "bot_oceanic.mjs" $(, $rare)?);
        }
    };
    (@one $test:ident, $port:ident, $library:ident, $file:literal $(, $rare:meta)?) => {
        #[tokio::test(flavor = "multi_thread")]
        $(#[$rare])?
        async fn $library() {
            let script = crate::libraries::bot::Script($file);
            if script.can_run() {
                super::super::$test(script, crate::libraries::stage::Port::$port).await;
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
mod placement;
mod presences;
mod processes;
mod repeats;
mod rest;
mod restarts;
mod service;
mod stage;
mod trial;
mod unnamed_guilds;
mod voice;
