//! `apolo guild`.

use std::fmt::Write as _;

use serde::Deserialize;
use serde_json::value::RawValue;

use apolo_base::config::ClientFlags;
use apolo_base::model::escaped;

use super::{
    CommandFailure,
    client::ApiClient,
    configure::configure,
    output::{json_for_stdout, say, say_exactly, thousands},
};

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Examples:
  apolo guild 197038439483310086                  a summary
  apolo guild 197038439483310086 --json | jq .    all that Discord would send")]
pub(super) struct Arguments {
    /// The guild's id
    guild: u64,
    /// Print the guild as JSON, as in Discord's GUILD_CREATE
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    flags: ClientFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let client = ApiClient::new(&configure(arguments.flags)?)?;
    let found: Box<RawValue> = client.get(&["guilds", &arguments.guild.to_string()]).await?;
    if arguments.json {
        return say_exactly(&json_for_stdout(found.get().to_owned())).map(drop);
    }
    let guild: GuildSummary<'_> = serde_json::from_str(found.get())
        .map_err(|error| CommandFailure::failed(format!("can't read the guild: {error}")))?;
    say(guild.describe().trim_end())
}

/// The fields of the summary. Discord may leave out any of them.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct GuildSummary<'a> {
    id: Option<String>,
    name: Option<String>,
    owner_id: Option<String>,
    joined_at: Option<String>,
    unavailable: Option<bool>,
    member_count: Option<u64>,
    #[serde(borrow)]
    channels: Vec<&'a RawValue>,
    #[serde(borrow)]
    threads: Vec<&'a RawValue>,
    #[serde(borrow)]
    roles: Vec<&'a RawValue>,
    #[serde(borrow)]
    emojis: Vec<&'a RawValue>,
    #[serde(borrow)]
    voice_states: Vec<&'a RawValue>,
}

impl GuildSummary<'_> {
    /// The summary, with a line for each field.
    fn describe(&self) -> String {
        let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
        let count = |list: &[&RawValue]| thousands(list.len() as u64);
        let lines = [
            ("guild", or_dash(&self.id)),
            ("name", or_dash(&self.name)),
            ("owner", or_dash(&self.owner_id)),
            ("joined", or_dash(&self.joined_at)),
            ("members", self.member_count.map_or_else(|| "-".to_owned(), thousands)),
            ("channels", count(&self.channels)),
            ("threads", count(&self.threads)),
            ("roles", count(&self.roles)),
            ("emojis", count(&self.emojis)),
            ("in voice", count(&self.voice_states)),
        ];
        let mut text = String::new();
        for (name, value) in lines {
            let _ = writeln!(text, "{name:<9} {}", escaped(&value));
        }
        if self.unavailable == Some(true) {
            text.push_str("Discord reports an outage of this guild\n");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guild_is_summed_up_line_by_line_even_if_fields_are_missing() {
        let json = r#"{"id":"7","name":"a\nb","member_count":1234,"roles":[{},{}],"new":[]}"#;

        let text = serde_json::from_str::<GuildSummary<'_>>(json).unwrap().describe();

        assert!(text.starts_with("guild     7\nname      a\\nb\nowner     -\n"), "{text}");
        assert!(text.contains("members   1,234\nchannels  0\n"), "{text}");
        assert!(text.contains("roles     2\n"), "{text}");
    }
}
