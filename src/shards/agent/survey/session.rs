//! The second session of a shard, from its IDENTIFY to its end.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt as _, pending};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use apolo_base::model::ShardId;
use apolo_consensus::lease::Fence;
use apolo_discord::gateway::{
    self, ConnectionStatus, Connector, Feed, GatewayItem, PermitError, Permits, Stop,
};
use apolo_discord::guilds::{GuildFiller, GuildReader};

/// How many items are taken from the queue at once.
const BATCH: usize = 64;

/// After READY, the next guild must arrive within this time. Guilds that don't are in an outage. The shard's own
/// session gets them when the outage is over.
const QUIET: Duration = Duration::from_secs(15);

/// The time limit from the IDENTIFY to the last guild. Discord may answer late, but a survey is not worth a long wait.
const WITHIN: Duration = Duration::from_secs(5 * 60);

/// How a survey ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum SurveyEnd {
    /// The guild copy is complete.
    Filled {
        guilds: usize,
    },
    /// It is no longer needed, or other shards need the identify more.
    Withdrawn,
    Failed(&'static str),
}

/// Grants a single IDENTIFY.
#[derive(Clone, Debug)]
pub(super) struct Permit {
    permits: Arc<dyn Permits>,
    /// Whether the IDENTIFY was sent.
    is_used: Arc<AtomicBool>,
    /// Cancelled when the connection asks for a second one.
    over: CancellationToken,
}

impl Permit {
    pub(super) fn new(permits: Arc<dyn Permits>) -> Self {
        Self { permits, is_used: Arc::default(), over: CancellationToken::new() }
    }

    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }
}

impl Permits for Permit {
    fn acquire(&self, shard: ShardId) -> BoxFuture<'static, Result<gateway::Permit, PermitError>> {
        if self.is_used() {
            self.over.cancel();
            return pending().boxed();
        }
        let acquired = self.permits.acquire(shard);
        let is_used = Arc::clone(&self.is_used);
        async move {
            let mut permit = acquired.await?;
            let (sent, was_sent) = oneshot::channel();
            let told = permit.sent.replace(sent);
            tokio::spawn(async move {
                if was_sent.await.is_ok() {
                    is_used.store(true, Ordering::Release);
                    let _ = told.map(|told| told.send(()));
                }
            });
            Ok(permit)
        }
        .boxed()
    }
}

/// A survey that is about to start.
pub(super) struct Survey {
    pub(super) connector: Connector,
    pub(super) feed: Feed,
    pub(super) guilds: GuildReader,
    pub(super) filler: GuildFiller,
    pub(super) permit: Permit,
    /// The status of the shard's own connection.
    pub(super) own: watch::Receiver<ConnectionStatus>,
    pub(super) fence: Fence,
    /// Cancelled when the shard stops, or when the survey is withdrawn.
    pub(super) stop: CancellationToken,
}

impl Survey {
    pub(super) async fn run(self) -> SurveyEnd {
        // 1. Make sure that it is needed. After the shard's own READY, a guild copy looks incomplete until its thread
        //    gets to that.
        let Self { connector, mut feed, guilds, mut filler, permit, own, fence, stop } = self;
        let is_needed = tokio::select! {
            biased;
            () = stop.cancelled() => false,
            () = lost(own.clone()) => false,
            is_lacking = guilds.is_still_lacking() => is_lacking,
        };
        if !is_needed {
            return SurveyEnd::Withdrawn;
        }
        // 2. Open the session, and take guilds until all have arrived or something else ends the survey.
        let down = fence.clone();
        let connection = Stop::guarded(move || down.is_down()).ending_session();
        let mut gateway = tokio::spawn(connector.run(connection.clone()));
        let end = tokio::select! {
            biased;
            () = fence.fallen() => {
                connection.fence();
                Some(SurveyEnd::Withdrawn)
            }
            () = stop.cancelled() => Some(SurveyEnd::Withdrawn),
            () = lost(own) => Some(SurveyEnd::Withdrawn),
            () = guilds.up_to_date() => Some(SurveyEnd::Withdrawn),
            () = permit.over.cancelled() => Some(SurveyEnd::Failed("its session did not last")),
            _ = &mut gateway => Some(SurveyEnd::Failed("Discord refused it")),
            end = fill(&mut feed, &mut filler, &permit) => end,
        };
        // 3. End the session. Otherwise, Discord would keep collecting events for it.
        connection.drain();
        if !gateway.is_finished() {
            // Keeps reading in the meantime, because the close must not wait behind a full queue.
            let mut rest = Vec::new();
            tokio::select! {
                _ = &mut gateway => {}
                () = async { while feed.recv_many(&mut rest, BATCH).await > 0 { rest.clear() } } => {}
            }
        }
        // 4. Complete the guild copy.
        let guilds = filler.guilds();
        match end {
            Some(end) => end,
            None if filler.finish().await => SurveyEnd::Filled { guilds },
            None => SurveyEnd::Failed("the copy could not take its guilds"),
        }
    }
}

/// Takes guilds until all have arrived. Returns `None` then, or the reason for a failure.
async fn fill(feed: &mut Feed, filler: &mut GuildFiller, permit: &Permit) -> Option<SurveyEnd> {
    let mut batch = Vec::with_capacity(BATCH);
    let mut deadline = None;
    let mut quiet = None;
    while !filler.is_complete() {
        if deadline.is_none() && permit.is_used() {
            deadline = Some(Instant::now() + WITHIN);
        }
        let taken = tokio::select! {
            taken = feed.recv_many(&mut batch, BATCH) => taken,
            () = at(quiet) => return None,
            () = at(deadline) => return Some(SurveyEnd::Failed("its guilds did not come in time")),
        };
        if taken == 0 {
            return Some(SurveyEnd::Failed("its connection ended"));
        }
        let before = (filler.has_begun(), filler.guilds());
        for item in batch.drain(..) {
            if let GatewayItem::Dispatch(dispatch) = item {
                filler.take(dispatch.name.as_str(), dispatch.json);
            }
        }
        if before != (filler.has_begun(), filler.guilds()) {
            quiet = Some(Instant::now() + QUIET);
        }
    }
    None
}

async fn at(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => pending().await,
    }
}

/// Waits until the shard's own session is lost. Its next session brings all guilds, and needs the identify.
async fn lost(mut own: watch::Receiver<ConnectionStatus>) {
    let session = own.borrow_and_update().session;
    let _ = own.wait_for(|status| status.session.is_none() || status.session != session).await;
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio::time::timeout;

    use super::*;
    use apolo_base::model::{Sequence, SessionId, SessionNumber};
    use apolo_discord::gateway::{Granted, ScriptedGateway};
    use apolo_discord::guilds::Guilds;

    #[tokio::test]
    async fn a_copy_that_has_not_got_to_its_ready_yet_costs_no_identify() {
        let folder = tempfile::tempdir().unwrap();
        let discord = ScriptedGateway::start().await;
        fs::write(folder.path().join("identity"), "").unwrap();
        let all = Guilds::open(folder.path());
        let mut copy = all.shard(ShardId(0), None, Sequence::default());
        let guilds = copy.reader();
        copy.begin_session(&SessionId("own".to_owned()));
        assert!(guilds.is_still_lacking().await);
        let permit = Permit::new(Arc::new(Granted::default()));
        let (connector, handles) =
            Connector::new(discord.options(), Arc::new(permit.clone())).unwrap();
        let session = Some(SessionNumber(1));
        let own =
            watch::Sender::new(ConnectionStatus { session, ..handles.status.borrow().clone() });
        let survey = Survey {
            connector,
            feed: handles.feed,
            filler: guilds.filler().unwrap(),
            guilds,
            permit: permit.clone(),
            own: own.subscribe(),
            fence: Fence::default(),
            stop: CancellationToken::new(),
        };

        let ready = r#"{"t":"READY","s":1,"op":0,"d":{"user":{"id":"1"},"guilds":[]}}"#;
        copy.take("READY", Sequence(1), &Arc::new(ready.to_owned()));

        assert_eq!(timeout(QUIET, survey.run()).await, Ok(SurveyEnd::Withdrawn));
        assert!(!permit.is_used());
    }
}
