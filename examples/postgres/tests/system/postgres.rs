//! A PostgreSQL server of the test's own.

use std::{
    fs,
    os::unix::{
        fs::{MetadataExt as _, chown},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use deadpool_postgres::tokio_postgres::{self, NoTls};
use tempfile::TempDir;

use crate::Coins;

pub(crate) struct Postgres {
    /// Where its programs are.
    programs: PathBuf,
    /// Its data and its socket.
    directory: TempDir,
}

impl Postgres {
    /// Starts a server, if Debian's package is installed.
    pub(crate) fn start() -> Option<Self> {
        // One folder for each version, and none of them is in PATH.
        let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
        let programs = versions.map(|version| version.path().join("bin"));
        let programs = programs.filter(|programs| programs.join("initdb").exists()).max()?;
        // A socket's path has 107 bytes at most, so it is not in TMPDIR.
        let directory = TempDir::new_in("/tmp").expect("a directory");
        if owner(directory.path()).0 == 0 {
            // It refuses to run as root.
            let (user, group) = owner(Path::new("/var/lib/postgresql"));
            chown(directory.path(), Some(user), Some(group)).expect("root may do that");
        }
        let server = Self { programs, directory };
        server.run("initdb", &["--auth=trust", "--username=bot", "--no-sync"]);
        server.run("pg_ctl", &["start", "--options", &server.options()]);
        Some(server)
    }

    /// Stops it as a crash would, and starts it again.
    pub(crate) fn restart(&self) {
        self.run("pg_ctl", &["restart", "--mode=immediate", "--options", &self.options()]);
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://bot@/postgres?host={}", self.directory.path().display())
    }

    /// The balance of each member.
    pub(crate) async fn coins(&self) -> Result<Coins, tokio_postgres::Error> {
        let (client, connection) = tokio_postgres::connect(&self.url(), NoTls).await?;
        tokio::spawn(connection);
        let rows = client.query("select member, balance from coins", &[]).await?;
        Ok(rows.iter().map(|row| (row.get::<_, i64>(0).cast_unsigned(), row.get(1))).collect())
    }

    fn options(&self) -> String {
        format!("-k {} -c listen_addresses='' -c fsync=off", self.directory.path().display())
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let (user, group) = owner(self.directory.path());
        let status = Command::new(self.programs.join(program))
            .args(arguments)
            .arg("--pgdata")
            .arg(self.directory.path().join("data"))
            .current_dir("/")
            .uid(user)
            .gid(group)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        assert!(status.expect("it starts").success(), "{program} {arguments:?}");
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.run("pg_ctl", &["stop", "--mode=immediate"]);
    }
}

fn owner(path: &Path) -> (u32, u32) {
    let metadata = fs::metadata(path).expect("it exists");
    (metadata.uid(), metadata.gid())
}
