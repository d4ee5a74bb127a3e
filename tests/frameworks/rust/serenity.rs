//! A serenity bot that answers every message.

use std::{env, error::Error};

use serenity::all::{
    ClientBuilder, Context, EventHandler, GatewayIntents, HttpBuilder, Message, Ready,
};

struct Answers;

#[serenity::async_trait]
impl EventHandler for Answers {
    async fn ready(&self, _: Context, _: Ready) {
        println!("the bot is ready");
    }

    async fn message(&self, context: Context, message: Message) {
        if message.author.id != context.cache.current_user().id {
            println!("an answer begins");
            let answer = message.channel_id.say(&context, format!("read {}", message.id)).await;
            answer.expect("the answer is sent");
            println!("an answer has ended");
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let token = env::var("DISCORD_TOKEN")?;
    let node = env::var("APOLO_GATEWAY_URL")?;
    let http = HttpBuilder::new(token).proxy(node).ratelimiter_disabled(true).build();
    let intents = GatewayIntents::GUILDS | GatewayIntents::GUILD_MESSAGES;
    let mut client = ClientBuilder::new_with_http(http, intents).event_handler(Answers).await?;
    Ok(client.start().await?)
}
