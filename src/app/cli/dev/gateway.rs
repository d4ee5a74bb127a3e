//! Prints how to connect a bot to the cluster's gateway of `apolo dev`, and which events the bot has not received.

use std::net::SocketAddr;

use super::Arguments;
use crate::app::cli::{
    CommandFailure,
    output::{reached, say, thousands},
};
use apolo_base::config::{Config, SettingKey};
use apolo_ports::api::BacklogView;

/// Whether the user has set the gateway's address. It is then an error if the port is in use.
pub(super) fn is_given(config: &Config) -> bool {
    config.is_set(SettingKey::GatewayAddr)
}

/// The address for the gateway, unless the settings turn it off.
pub(super) fn wanted(config: &Config) -> Option<SocketAddr> {
    if config.guild_state { config.gateway_addr } else { None }
}

/// Prints the gateway's address, and the lines to put into a bot that `apolo dev` does not start itself.
pub(super) fn introduce(address: SocketAddr, arguments: &Arguments) -> Result<(), CommandFailure> {
    let address = reached(address);
    let token = arguments.token();
    if !arguments.command.is_empty() {
        return say(format_args!("gateway    http://{address}/api"));
    }
    let token = token.expose();
    say(format_args!(
        "\
gateway    http://{address}/api (for a bot in any library, with any token)
           such as DISCORD_TOKEN={token}
           discord.js: new Client({{ intents, rest: {{ api: \"http://{address}/api\" }} }})
           discord.py: discord.http.Route.BASE = \"http://{address}/api/v10\"
                       discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(\"ws://{address}\")"
    ))
}

/// The last lines of a run in which the nodes got every event. A bot on the gateway may still lack some.
/// `end` says how the bot has ended by itself.
pub(super) fn conclusion(backlog: BacklogView, has_bot: bool, end: Option<&str>) -> String {
    let waited = match backlog.events {
        0 => String::new(),
        events => format!("bot        {} events were still waiting for it\n", thousands(events)),
    };
    let dropped = (backlog.dropped > 0).then(|| {
        format!("dropped {} that the bot did not get in time", thousands(backlog.dropped))
    });
    let troubles: Vec<_> = [dropped.as_deref(), end].into_iter().flatten().collect();
    match troubles[..] {
        // The bot may have deleted its own data.
        [] if has_bot => format!("{waited}no event was lost"),
        [] => format!("{waited}nothing was lost"),
        _ => format!("{waited}the nodes got every event, but {}", troubles.join(", and ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_with_dropped_events_does_not_claim_that_nothing_was_lost() {
        let waiting = BacklogView { events: 5, ..BacklogView::default() };
        let dropped = BacklogView { dropped: 3, ..BacklogView::default() };

        assert!(
            conclusion(waiting, false, None).ends_with("still waiting for it\nnothing was lost")
        );
        assert!(
            conclusion(dropped, false, None)
                .starts_with("the nodes got every event, but dropped 3 ")
        );
    }

    #[test]
    fn a_run_with_a_bot_speaks_only_of_events() {
        assert_eq!(conclusion(BacklogView::default(), true, None), "no event was lost");
    }
}
