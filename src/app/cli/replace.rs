//! `apolo deploy --bot-shard`: replaces the process of one bot shard, and follows that.

use std::collections::BTreeSet;

use tokio::time::{Instant, sleep, sleep_until};

use super::{
    CommandFailure,
    client::ApiClient,
    deploy::{
        ASK_EVERY, CAUSE_WITHIN, DeployUpdate, SILENCE_MAX, SUPERSEDED, awaits_discord, failed,
        last_lines, new_notes, no_progress, step_within, warnings,
    },
};
use apolo_base::model::escaped;
use apolo_ports::api::{CopiesView, CopyRow, DeployOptions, ReplacementView};

/// How a replacement has ended, unless it has failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ReplacementEnd {
    Done,
    /// The copy has gone to another node, or its node has started it anew. No trial has judged its code.
    Moved,
}

pub(super) async fn run(
    client: &ApiClient,
    bot_shard: u32,
    options: DeployOptions,
    show: impl AsyncFn(DeployUpdate) -> Result<(), CommandFailure>,
) -> Result<(), CommandFailure> {
    let begun = begin(client, bot_shard, options).await?;
    if follow(client, &begun, options, &show).await? == ReplacementEnd::Moved {
        let why = format!("the deploy has stopped: {} has moved or restarted", name(&begun));
        return Err(CommandFailure::failed(why)
            .help("It runs the code that it has found on its machine. Deploy again to try that."));
    }
    for warning in warnings(&copies(client).await) {
        show(warning).await?;
    }
    let done = format!("deployed: {} is replaced and ready", escaped(&name(&begun)));
    show(DeployUpdate::Line(done)).await
}

pub(super) async fn begin(
    client: &ApiClient,
    bot_shard: u32,
    options: DeployOptions,
) -> Result<ReplacementView, CommandFailure> {
    client.deploy(Some(bot_shard), options).await
}

/// Waits for the end of a replacement that has just begun.
pub(super) async fn follow(
    client: &ApiClient,
    begun: &ReplacementView,
    options: DeployOptions,
    show: &impl AsyncFn(DeployUpdate) -> Result<(), CommandFailure>,
) -> Result<ReplacementEnd, CommandFailure> {
    show(DeployUpdate::Line(format!("replacing {}", escaped(&name(begun))))).await?;
    let bot_shard = begun.bot_shard.unwrap_or_default().to_string();
    let began = Instant::now();
    let mut heard = began;
    let mut shown_notes = BTreeSet::new();
    let mut advanced = began;
    let mut has_shown_outage = false;
    while heard.elapsed() < SILENCE_MAX && advanced.elapsed() < step_within(options) {
        sleep(ASK_EVERY).await;
        let view = client.view().await.ok();
        if awaits_discord(view.as_ref(), &mut has_shown_outage, show).await? {
            advanced = Instant::now();
        }
        let Ok(now) = client.get::<ReplacementView>(&["deploy", &bot_shard]).await else {
            continue;
        };
        heard = Instant::now();
        if now.copy != begun.copy || now.number < begun.number {
            return Ok(ReplacementEnd::Moved);
        }
        if now.number > begun.number {
            return Err(CommandFailure::failed(SUPERSEDED));
        }
        for update in new_notes(&now.notes, &mut shown_notes) {
            show(update).await?;
        }
        if let Some(why) = &now.failure {
            sleep_until(began + CAUSE_WITHIN).await;
            for update in last_lines(client, &row(&now)).await.unwrap_or_default() {
                show(update).await?;
            }
            return Err(failed(&format!("{}: {why}", name(&now)), &copies(client).await));
        }
        if now.is_over {
            return Ok(ReplacementEnd::Done);
        }
    }
    Err(no_progress())
}

/// Empty if the node does not answer.
pub(super) async fn copies(client: &ApiClient) -> CopiesView {
    let view = client.view().await.ok();
    view.and_then(|view| view.gateway?.copies).unwrap_or_default()
}

fn name(replacement: &ReplacementView) -> String {
    row(replacement).name()
}

fn row(replacement: &ReplacementView) -> CopyRow {
    CopyRow {
        bot_shard: replacement.bot_shard,
        node: replacement.node.clone(),
        failed_pid: replacement.failed_pid,
        ..CopyRow::default()
    }
}
