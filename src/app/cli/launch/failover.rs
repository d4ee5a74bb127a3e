//! `apolo exec --gateway a,b,c`: one local address that leads to a node that answers.
//!
//! Libraries need up to a minute to notice a silent machine. Here each node is asked every second, and the connections
//! to a silent one are reset. The library then resumes at the same local address, because bytes pass unchanged, and a
//! node names the address in the `Host` header as its own.

use std::{io, net::Ipv4Addr, sync::Arc, time::Duration};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use url::Url;

use crate::app::cli::{CommandFailure, configure::warn};

/// The pause between two questions to a node.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// How long a node may take to answer, or to accept a connection. It allows for one lost packet.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// How long a node may be silent before the bot leaves it. Leaving fails open requests, so a short pause is waited for.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// What is known of the nodes, in the order in which they were named. Pure.
#[derive(Debug)]
struct NodeChoice {
    answered_at: Vec<Option<Instant>>,
    /// The node that new connections try first.
    preferred: usize,
}

/// The URL at which a bot reaches any of these nodes, and the tasks that serve it.
pub(super) async fn one_address(
    urls: Vec<String>,
) -> Result<(String, JoinSet<()>), CommandFailure> {
    let mut tasks = JoinSet::new();
    if let [only] = &urls[..] {
        return Ok((only.clone(), tasks));
    }
    let addresses: Option<Arc<[String]>> = urls.iter().map(|url| plain_address(url)).collect();
    let addresses = addresses.ok_or_else(|| {
        CommandFailure::usage("a list in --gateway can't have an address with TLS")
            .help("Name the nodes themselves, or only their load balancer.")
    })?;
    let failed = |error: io::Error| {
        CommandFailure::failed(format!("can't open a port for the bot: {error}"))
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
    let local = listener.local_addr().map_err(failed)?;
    let client = reqwest::Client::builder().no_proxy().timeout(ANSWERS_WITHIN).build();
    let client = client.map_err(io::Error::other).map_err(failed)?;
    let choice =
        watch::Sender::new(NodeChoice { answered_at: vec![None; urls.len()], preferred: 0 });
    let mut answers = choice.subscribe();
    for (node, url) in urls.into_iter().enumerate() {
        tasks.spawn(ask(client.clone(), url, node, choice.clone()));
    }
    tasks.spawn(accept(listener, addresses, choice));
    // The bot's first request should not meet a node that is away.
    let _ = timeout(ANSWERS_WITHIN, answers.changed()).await;
    Ok((format!("http://{local}"), tasks))
}

fn plain_address(url: &str) -> Option<String> {
    let url = Url::parse(url).ok().filter(|url| url.scheme() == "http")?;
    Some(format!("{}:{}", url.host_str()?, url.port_or_known_default()?))
}

/// Asks a node for the gateway's URL again and again. The node answers that without Discord.
async fn ask(client: reqwest::Client, url: String, node: usize, choice: watch::Sender<NodeChoice>) {
    let mut has_answered = true;
    loop {
        let request = client.get(format!("{url}/api/v10/gateway"));
        let answers =
            async { request.send().await?.error_for_status()?.bytes().await }.await.is_ok();
        if answers {
            choice.send_modify(|choice| choice.answered_at[node] = Some(Instant::now()));
        } else if has_answered {
            warn(&format!("the node at {url} does not answer; the bot uses one that does"));
        }
        has_answered = answers;
        sleep(ASK_EVERY).await;
    }
}

async fn accept(
    listener: TcpListener,
    addresses: Arc<[String]>,
    choice: watch::Sender<NodeChoice>,
) {
    let mut connections = JoinSet::new();
    loop {
        let Ok((mut bot, _)) = listener.accept().await else {
            sleep(ASK_EVERY).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        let addresses = Arc::clone(&addresses);
        let choice = choice.clone();
        connections.spawn(async move {
            if forward(&mut bot, &addresses, &choice).await.is_err() {
                // discord.js repeats a request after a reset, but not after an orderly close.
                let _ = bot.set_zero_linger();
            }
        });
    }
}

/// Passes a connection on to the best node that accepts it, until it ends or that node is silent.
async fn forward(
    bot: &mut TcpStream,
    addresses: &[String],
    choice: &watch::Sender<NodeChoice>,
) -> io::Result<()> {
    let mut head = [0; 6];
    bot.peek(&mut head).await?;
    let is_gateway = matches!(&head, b"GET /?" | b"GET / ");
    let order = choice.borrow().order(Instant::now());
    for node in order {
        let connected = timeout(ANSWERS_WITHIN, TcpStream::connect(&addresses[node])).await;
        let Ok(Ok(mut stream)) = connected else { continue };
        bot.set_nodelay(true).and_then(|()| stream.set_nodelay(true))?;
        choice.send_modify(|choice| choice.preferred = node);
        let ended = tokio::select! {
            copied = copy_bidirectional(bot, &mut stream) => copied.map(drop),
            () = silence(node, choice.subscribe()) => Err(io::ErrorKind::TimedOut.into()),
        };
        if is_gateway {
            // A node that is cut off from its cluster still answers, but closes gateway connections.
            choice.send_modify(|choice| choice.pass_over(node));
        }
        return ended;
    }
    Err(io::ErrorKind::NotConnected.into())
}

/// Waits until the node is silent while another one answers.
async fn silence(node: usize, mut choice: watch::Receiver<NodeChoice>) {
    loop {
        let _ = choice.wait_for(|choice| choice.is_silent(node)).await;
        // After a pause of this machine or its network, another node may just have been asked first.
        sleep(ASK_EVERY).await;
        if choice.borrow().is_silent(node) {
            return;
        }
    }
}

impl NodeChoice {
    /// All nodes from the preferred one on, but first those that answer.
    fn order(&self, now: Instant) -> Vec<usize> {
        let mut nodes: Vec<_> = (0..self.answered_at.len()).collect();
        nodes.rotate_left(self.preferred);
        nodes
            .sort_by_key(|node| self.answered_at[*node].is_none_or(|at| now > at + ANSWERS_WITHIN));
        nodes
    }

    /// Whether another node has answered long after this one. If none has, the bot has nowhere to go.
    fn is_silent(&self, node: usize) -> bool {
        let latest = self.answered_at.iter().flatten().max();
        latest.is_some_and(|latest| {
            self.answered_at[node].is_none_or(|at| *latest >= at + SILENCE_MAX)
        })
    }

    const fn pass_over(&mut self, node: usize) {
        if self.preferred == node {
            self.preferred = (node + 1) % self.answered_at.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_left_only_for_one_that_answers() {
        let then = Instant::now();
        let now = Instant::now() + SILENCE_MAX;
        let mut choice = NodeChoice { answered_at: vec![Some(then); 3], preferred: 0 };
        assert_eq!((choice.is_silent(0), choice.order(now)), (false, vec![0, 1, 2]));

        choice.answered_at[2] = Some(now);

        assert_eq!((choice.is_silent(0), choice.order(now)), (true, vec![2, 0, 1]));
    }

    #[test]
    fn all_shards_that_a_node_has_closed_try_the_next_one() {
        let now = Instant::now();
        let mut choice = NodeChoice { answered_at: vec![Some(now); 2], preferred: 0 };

        choice.pass_over(0);
        choice.pass_over(0);

        assert_eq!(choice.order(now), [1, 0]);
    }
}
