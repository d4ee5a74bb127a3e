//! Tests of the queries about guilds. `tests/libraries/cluster.test.mjs` has those through a failover.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use apolo::{
    Apolo, GuildId, ShardId, ShardTotal,
    lookup::LookupError,
    simulator::{Fault, RestLimits, Simulator},
    twilight_model::guild::Permissions,
};
use futures_util::future::join_all;
use harness::{
    discord::small_bot,
    embedded::config,
    nodes::{Nodes, PATIENT, TOKEN},
    until,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::{Duration, interval},
};
use tokio_util::task::AbortOnDropHandle;

/// Asks a node for one guild after the other, and panics at any answer but 200.
pub(super) struct Website {
    answered: Arc<AtomicUsize>,
    task: AbortOnDropHandle<()>,
}

impl Website {
    pub(super) fn start(nodes: &Nodes, nth: usize) -> Self {
        let address = nodes.gateway(nth);
        let guilds = nodes.guilds();
        let answered = Arc::<AtomicUsize>::default();
        let count = Arc::clone(&answered);
        let task = tokio::spawn(async move {
            let client = reqwest::Client::new();
            let mut ticks = interval(Duration::from_millis(50));
            for guild in guilds.iter().cycle().step_by(11) {
                ticks.tick().await;
                for rest in [format!("/{guild}"), format!("?ids={guild}")] {
                    let request = client.get(format!("http://{address}/apolo/v1/guilds{rest}"));
                    let answer = request.bearer_auth(TOKEN).send().await.expect("an answer");
                    let status = answer.status();
                    let text = answer.text().await.expect("a body");
                    assert!(status == 200 && text.contains(&guild.to_string()), "{status} {text}");
                }
                count.fetch_add(1, SeqCst);
            }
        });
        Self { answered, task: AbortOnDropHandle::new(task) }
    }

    /// Checks that all queries so far were answered, and some more.
    pub(super) async fn finish(self) {
        let enough = self.answered.load(SeqCst) + 10;
        let is_over = async || self.task.is_finished() || self.answered.load(SeqCst) >= enough;
        until("more answers", is_over).await;
        assert!(!self.task.is_finished(), "a query has failed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_in_rust_gets_typed_guilds_members_and_permissions() {
    let discord = Simulator::start(small_bot(1, 0.0)).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let bot = Apolo::new(config(&discord, directory.path())).on_guild(|_, _| async {});
    let node = bot.start().await.unwrap();
    until("the shard is connected", async || discord.truth().connected(1) == 1).await;
    let lookup = node.lookup();
    let id = discord.guild_ids(ShardId(0), ShardTotal::ONE)[0];
    until("the guild is there", async || lookup.guild_json(id).await.is_ok()).await;

    let guild = lookup.guild(id).await.unwrap();

    let owner = guild.owner_id.get();
    assert_eq!(guild.name, discord.guild(id).unwrap()["name"]);
    assert_eq!(lookup.member(id, owner).await.unwrap().user.id, guild.owner_id);
    // The simulator's roles also have two bits that twilight does not know.
    let all = Permissions::all() | Permissions::from_bits_retain((1 << 47) | (1 << 48));
    assert_eq!(lookup.permissions(id, owner, None).await, Ok(all));
    assert_eq!(lookup.member(id, 7).await, Err(LookupError::UnknownMember));
    assert_eq!(lookup.guild(GuildId(7)).await, Err(LookupError::UnknownGuild));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_a_query_and_the_doctor_have_the_user_agent_that_discord_needs() {
    let discord = Simulator::start(small_bot(1, 0.0)).await.unwrap();
    let mut limits = RestLimits::default();
    limits.needs_user_agent = true;
    discord.set_rest_limits(Some(limits));
    let nodes = Nodes::launch_on(discord, ShardTotal::ONE, 1, &[], &[]);
    nodes.are_whole().await;
    let url =
        format!("http://{}/apolo/v1/guilds/{}/members/7", nodes.gateway(0), nodes.guilds()[0]);

    let member = reqwest::Client::new().get(url).bearer_auth(TOKEN).send().await.unwrap();
    let mut doctor = tokio::process::Command::from(nodes.command(0));
    doctor.args(["doctor", "--bot-addr=none", "--gateway-addr=none"]);
    doctor.output().await.unwrap();

    assert_eq!(member.status(), 404);
    let records = nodes.discord.rest_records();
    assert!(records.iter().all(|record| record.status != 403), "{records:?}");
    assert!(records.iter().any(|record| record.request == "GET /gateway"), "{records:?}");
    let unnamed = reqwest::get(format!("{}/gateway", nodes.discord.api_url())).await.unwrap();
    assert_eq!(unnamed.status(), 403);
}

/// Sends a query on a connection of its own, and returns the first line of the answer with the open connection.
async fn status_line(nodes: &Nodes, path: &str) -> std::io::Result<(String, BufReader<TcpStream>)> {
    let mut stream = BufReader::new(TcpStream::connect(nodes.gateway(0)).await?);
    let request = format!(
        "GET /apolo/v1/guilds/{path} HTTP/1.1\r\nhost: node\r\nauthorization: Bot {TOKEN}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    Ok((line, stream))
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_queries_during_an_outage_of_the_gateway_each_get_503() {
    let mut limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limit.current = limit.maximum;
    let _ = rustix::process::setrlimit(rustix::process::Resource::Nofile, limit);
    let nodes = Nodes::start_with(small_bot(1, 0.0), 1, &[PATIENT]).await;
    let guild = nodes.guilds()[0];
    let owner = nodes.discord.guild(guild).unwrap()["owner_id"].as_str().unwrap().to_owned();
    let path = format!("{guild}/members/{owner}/permissions");
    let is_answered = async || status_line(&nodes, &path).await.unwrap().0.contains("200");
    until("an answer", is_answered).await;
    nodes.discord.inject(Fault::Down).unwrap();
    until("the node has noticed", async || {
        nodes
            .view(0)
            .await
            .and_then(|view| view.health)
            .is_some_and(|health| health.ready_shards == 0)
    })
    .await;

    let answers = join_all((0..3_000).map(|_| status_line(&nodes, &path))).await;

    let lines = answers
        .into_iter()
        .map(|result| result.map_or_else(|error| error.to_string(), |answer| answer.0));
    let others: Vec<_> = lines.filter(|line| !line.starts_with("HTTP/1.1 503")).collect();
    assert!(others.is_empty(), "{} others, such as {:?}", others.len(), others[0]);
    nodes.discord.clear_faults();
    until("an answer", is_answered).await;
}
