//! The rows of the table of settings that say how the bot's command is replaced and moved.

use super::{DeployOrder, Invalid, Scope, Setting, stop_signal, value};

pub(super) const DEPLOY: Setting = Setting {
    key: "deploy",
    env: &["APOLO_DEPLOY"],
    placeholder: "ORDER",
    help: "stop-first ends the bot's old process before the new one starts; start-first lets both run side by side for some seconds",
    expected: "stop-first or start-first",
    default: Some("stop-first"),
    scope: Scope::Node,
    set: |config, text| DeployOrder::parse(text).map(|order| config.deploy = order),
    show: |config| Some(config.deploy.as_str().to_owned()),
};

pub(super) const MOVES: Setting = Setting {
    key: "bot-moves",
    env: &["APOLO_BOT_MOVES"],
    placeholder: "WHEN",
    help: "never keeps a bot's command on its machine; always lets it move to another one, without its files",
    expected: "never or always",
    default: Some("never"),
    scope: Scope::Node,
    set: |config, text| {
        let moves = ["never", "always"].iter().position(|word| text.eq_ignore_ascii_case(word));
        let moves = moves.ok_or_else(|| Invalid::new("is not a rule for moving the bot"));
        moves.map(|nth| config.bot_moves = nth == 1)
    },
    show: |config| Some(if config.bot_moves { "always" } else { "never" }.to_owned()),
};

pub(super) const RELEASE: Setting = Setting {
    key: "bot-release",
    env: &["APOLO_BOT_RELEASE"],
    placeholder: "NAME",
    help: "A name for the bot's code on this node, such as its commit; a new name has to pass a trial",
    expected: "a name of at most 255 bytes",
    default: None,
    scope: Scope::Node,
    set: |config, text| {
        let name = (text.len() <= 255).then(|| text.to_owned());
        name.map(|name| config.bot_release = Some(name)).ok_or_else(|| Invalid::new("is too long"))
    },
    show: |config| config.bot_release.clone(),
};

pub(super) const RESTART: Setting = Setting {
    key: "restart",
    env: &["APOLO_RESTART"],
    placeholder: "WHEN",
    help: "Whether a bot's command that exits with status 0 is restarted; join always restarts it [default: once the command has passed a trial]",
    expected: "on-failure or always",
    default: None,
    scope: Scope::Node,
    set: |config, text| {
        let rule = ["on-failure", "always"].iter().position(|word| text.eq_ignore_ascii_case(word));
        let rule = rule.ok_or_else(|| Invalid::new("is not a rule for restarting the bot"));
        rule.map(|nth| config.always_restarts = Some(nth == 1))
    },
    show: |config| {
        config
            .always_restarts
            .map(|is_always| if is_always { "always" } else { "on-failure" }.to_owned())
    },
};

pub(super) const STOP_SIGNAL: Setting = Setting {
    key: "stop-signal",
    env: &["APOLO_STOP_SIGNAL"],
    placeholder: "SIGNAL",
    help: "The signal that asks a bot's command to end [default: SIGINT or SIGTERM, whichever the bot handles]",
    expected: "SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1 or SIGUSR2",
    default: None,
    scope: Scope::Node,
    set: |config, text| stop_signal::parse(text).map(|signal| config.stop_signal = Some(signal)),
    show: |config| config.stop_signal.and_then(stop_signal::shown),
};

pub(super) const STOP_TIMEOUT: Setting = Setting {
    key: "stop-timeout",
    env: &["APOLO_STOP_TIMEOUT"],
    placeholder: "TIME",
    help: "How long a bot's command may take to end after its signal, before it is killed",
    expected: "a time such as 30s, from 1s to 10min",
    default: Some("10s"),
    scope: Scope::Node,
    set: |config, text| value::span(text, 1_000..=600_000).map(|span| config.stop_timeout = span),
    show: |config| Some(value::shown_span(config.stop_timeout)),
};

pub(super) const STOP_DELAY: Setting = Setting {
    key: "stop-delay",
    env: &["APOLO_STOP_DELAY"],
    placeholder: "TIME",
    help: "How long after its last event a replaced process of the bot gets its signal, so that its commands can finish [default: 1s, or 5s with held commands; under start-first at least 5s, and 7s in a move]",
    expected: "none for the default, or a time such as 60s, up to 5min",
    default: None,
    scope: Scope::Node,
    set: |config, text| {
        // An owner forgets the changes for a replaced process after five minutes.
        let span = |text: &str| value::span(text, 0..=300_000);
        value::or_none(text, span).map(|delay| config.stop_delay = delay)
    },
    show: |config| config.stop_delay.map(value::shown_span),
};

pub(super) const MEMORY: Setting = Setting {
    key: "bot-memory",
    env: &["APOLO_BOT_MEMORY"],
    placeholder: "SIZE",
    help: "Replace a bot's command whose processes stay above this much memory, as a deploy does",
    expected: "none, or a size such as 2GiB, from 16MiB",
    default: None,
    scope: Scope::Node,
    set: |config, text| {
        value::or_none(text, |text: &str| value::size(text, 16 << 20..=1 << 50))
            .map(|size| config.bot_memory = size)
    },
    show: |config| config.bot_memory.map(value::shown_size),
};

pub(super) const WEB_FORWARD: Setting = Setting {
    key: "web-forward",
    env: &["APOLO_WEB_FORWARD"],
    placeholder: "FROM:TO",
    help: "Forward TCP port FROM, on all addresses, to port TO of a bot's command, wherever the cluster runs it",
    expected: "two different ports, such as 7480:3000",
    default: None,
    scope: Scope::Node,
    set: |config, text| {
        let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
        let ports = text.split_once(':').and_then(|(from, to)| port(from).zip(port(to)));
        let ports = ports.filter(|(from, to)| from != to);
        ports
            .map(|ports| config.web_forward = Some(ports))
            .ok_or_else(|| Invalid::new("is not a pair of different ports"))
    },
    show: |config| config.web_forward.map(|(from, to)| format!("{from}:{to}")),
};
