//! Accepts the connections of a port, and serves each in a task of its own.

use std::time::Duration;

use tokio::{net::TcpStream, time::sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{Busy, ConnectionPlaces, OpenPort};
use apolo_base::log::warn;

/// The pause after a failed attempt to accept a connection. The usual reason is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections forever. Each is served until it ends, has to make room for another one, or `stop` is cancelled.
pub(crate) async fn accept_each<S>(
    mut listener: OpenPort,
    places: ConnectionPlaces,
    stop: CancellationToken,
    tasks: TaskTracker,
    serve: impl Fn(TcpStream, Busy) -> S,
) where
    S: Future<Output = ()> + Send + 'static,
{
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let place = places.take().await;
                let serving = serve(stream, place.busy.clone());
                let stop = stop.clone();
                tasks.spawn(async move {
                    let served = place.must_go.run_until_cancelled(serving);
                    stop.run_until_cancelled(served).await;
                    drop(place);
                });
            }
            Err(error) => {
                warn!(%error, "could not accept a bot's connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
