//! A twilight bot that answers every message.

use std::{env, error::Error};

use twilight_gateway::{
    ConfigBuilder, Event, EventTypeFlags, Intents, Shard, ShardId, StreamExt as _,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let token = env::var("DISCORD_TOKEN")?;
    let node = env::var("APOLO_GATEWAY_URL")?;
    let address = node.trim_start_matches("http://");
    let http = twilight_http::Client::builder()
        .token(token.clone())
        .proxy(address.to_owned(), true)
        .build();
    let config = ConfigBuilder::new(token, Intents::GUILDS | Intents::GUILD_MESSAGES);
    let mut shard =
        Shard::with_config(ShardId::ONE, config.proxy_url(format!("ws://{address}")).build());
    let mut user = None;
    while let Some(event) = shard.next_event(EventTypeFlags::all()).await {
        match event {
            Ok(Event::Ready(ready)) => {
                user = Some(ready.user.id);
                println!("the bot is ready");
            }
            Ok(Event::MessageCreate(message)) if Some(message.author.id) != user => {
                println!("an answer begins");
                http.create_message(message.channel_id)
                    .content(&format!("read {}", message.id))
                    .await?;
                println!("an answer has ended");
            }
            Ok(_) => {}
            Err(error) => eprintln!("{error}"),
        }
    }
    Ok(())
}
