//! Members' coins, in PostgreSQL.

use std::{error::Error, time::Duration};

use apolo::Context;
use deadpool_postgres::{Manager, Pool, PoolError, Transaction, tokio_postgres};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::retry::{cause, until_answered};

/// Connections of this node. All nodes share the server's `max_connections`, and more than about two for each of the
/// server's cores gain nothing.
const CONNECTIONS: usize = 4;

/// A server that is silent for longer is asked again over a new connection.
const SILENCE_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Ledger(Pool);

impl Ledger {
    /// Waits for the server, and creates the tables if there are none.
    pub(crate) async fn open(url: &str) -> Result<Self, Box<dyn Error>> {
        let mut config: tokio_postgres::Config = url.parse().map_err(|error| cause(&error))?;
        config.connect_timeout(SILENCE_MAX).tcp_user_timeout(SILENCE_MAX);
        let (tls, _) = MakeRustlsConnect::with_native_certs()
            .map_err(|_| "found no CA certificates; install them or set SSL_CERT_FILE")?;
        let ledger = Self(Pool::builder(Manager::new(config, tls)).max_size(CONNECTIONS).build()?);
        until_answered(|| ledger.create_tables()).await?;
        Ok(ledger)
    }

    async fn create_tables(&self) -> Result<(), PoolError> {
        Ok(self.0.get().await?.batch_execute(include_str!("schema.sql")).await?)
    }

    /// Gives a member one coin for an event, however often the event comes.
    pub(crate) async fn pay(&self, context: &Context, member: u64) -> Result<(), String> {
        let paid = until_answered(|| self.try_to_pay(context, member));
        // If this node has to stop first, the shard's next owner gets the event.
        context.cancelled().run_until_cancelled(paid).await.unwrap_or(Ok(()))
    }

    async fn try_to_pay(&self, context: &Context, member: u64) -> Result<(), PoolError> {
        let mut client = self.0.get().await?;
        let transaction = client.transaction().await?;
        if is_new(&transaction, context).await? {
            let pay = "insert into coins values ($1, 1)
                       on conflict (member) do update set balance = coins.balance + 1";
            transaction.execute(pay, &[&member.cast_signed()]).await?;
            transaction.commit().await?;
        }
        Ok(())
    }
}

/// Whether the event has not been handled yet. This is noted in the transaction that handles it.
async fn is_new(transaction: &Transaction<'_>, context: &Context) -> Result<bool, PoolError> {
    let cluster = context.cluster().0;
    let shard = context.shard().0.cast_signed();
    let session = context.session().0.cast_signed();
    let sequence = context.sequence().0.cast_signed();
    if sequence % 1_000 == 0 {
        // Discord does not repeat events from so far back.
        let old = sequence - 10_000;
        let clean = "delete from handled
                     where cluster = $1 and shard = $2 and (session, sequence) < ($3, $4)";
        transaction.execute(clean, &[&cluster, &shard, &session, &old]).await?;
    }
    let note = "insert into handled values ($1, $2, $3, $4) on conflict do nothing";
    Ok(transaction.execute(note, &[&cluster, &shard, &session, &sequence]).await? == 1)
}
