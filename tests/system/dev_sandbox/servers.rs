//! The owner's real stores: a PostgreSQL server, and a webhook.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use harness::{free_address, said};
use tempfile::TempDir;

use super::owner::Owner;

/// A server with the table `deeds`.
pub(super) struct Postgres<'a> {
    owner: &'a Owner,
    programs: PathBuf,
    pub(super) address: SocketAddr,
    /// The folders with its sockets: in `/tmp`, in the home folder, and elsewhere.
    pub(super) sockets: [String; 3],
    _in_tmp: TempDir,
}

/// Counts the requests that it gets.
pub(super) struct Webhook {
    pub(super) address: SocketAddr,
    posts: Arc<AtomicUsize>,
}

impl<'a> Postgres<'a> {
    /// `None` if the test is skipped.
    pub(super) fn start(owner: &'a Owner) -> Option<Self> {
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let programs = versions.map(|version| version.path().join("bin"));
        let Some(programs) = programs.filter(|folder| folder.join("initdb").exists()).max() else {
            skips::skip("PostgreSQL is not installed");
            return None;
        };
        let in_tmp = TempDir::new_in("/tmp").expect("a folder");
        owner.give(in_tmp.path());
        let sockets = [in_tmp.path().into(), owner.path("home"), owner.path("postgres")];
        let sockets = sockets.map(|folder: PathBuf| folder.display().to_string());
        let server = Self { owner, programs, address: free_address(), sockets, _in_tmp: in_tmp };
        server.run("initdb", &["--auth=trust", "--username=bot", "--no-sync"]);
        let host = server.address.ip();
        let port = server.address.port();
        let options = format!("-h {host} -p {port} -k {} -F", server.sockets.join(","));
        server.run("pg_ctl", &["start", "--log=/dev/null", "--options", &options]);
        server.ask("create table deeds (name text)");
        Some(server)
    }

    /// A shell command that adds a row by way of this host or folder.
    pub(super) fn insert(&self, host: &str, name: &str) -> String {
        let programs = self.programs.display();
        let port = self.address.port();
        let statement = format!("insert into deeds values ('{name}')");
        format!("{programs}/psql -q -U bot -h {host} -p {port} -c \"{statement}\" postgres")
    }

    pub(super) fn rows(&self) -> String {
        self.ask("select name from deeds")
    }

    fn ask(&self, statement: &str) -> String {
        let port = self.address.port().to_string();
        self.run(
            "psql",
            &["-Ubot", "-h", &self.sockets[0], "-p", &port, "-Atc", statement, "postgres"],
        )
    }

    fn run(&self, program: &str, arguments: &[&str]) -> String {
        let mut command = self.owner.command(self.programs.join(program));
        command.args(arguments).env("PGDATA", self.owner.path("postgres"));
        let output = command.output().expect("it starts");
        assert!(output.status.success(), "{program}: {}", said(&output));
        said(&output)
    }
}

impl Drop for Postgres<'_> {
    fn drop(&mut self) {
        self.run("pg_ctl", &["stop", "--mode=immediate"]);
    }
}

impl Webhook {
    pub(super) fn start() -> Self {
        let address = free_address();
        let listener = TcpListener::bind(address).expect("the port is free");
        let posts = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&posts);
        thread::spawn(move || {
            for mut caller in listener.incoming().flatten() {
                let lines = BufReader::new(&caller).lines().map_while(Result::ok);
                lines.take_while(|line| !line.is_empty()).for_each(drop);
                counted.fetch_add(1, Ordering::SeqCst);
                let _ = caller.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
            }
        });
        Self { address, posts }
    }

    /// A shell command that posts by way of this host.
    pub(super) fn post(&self, host: &str) -> String {
        let url = format!("http://{host}:{}/api/webhooks/1/secret", self.address.port());
        format!("python3 -c \"import urllib.request; urllib.request.urlopen('{url}', b'')\"")
    }

    pub(super) fn posts(&self) -> usize {
        self.posts.load(Ordering::SeqCst)
    }
}
