//! The Unix socket in the data directory.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use tokio::net::UnixListener;

use apolo_base::system::{DirectoryAlias, SOCKET_PATH_BYTES_MAX};

/// The socket's name in the data directory.
pub const SOCKET_FILE: &str = "apolo.sock";

/// A path to the socket that is short enough to bind or connect to, even if the data directory's own path is too long.
#[derive(Debug)]
pub struct SocketPath {
    path: PathBuf,
    /// Keeps a shortened path valid as long as it is used.
    _alias: Option<DirectoryAlias>,
}

impl SocketPath {
    /// The path of the socket in `dir`.
    ///
    /// # Errors
    ///
    /// If the path of `dir` is too long for a socket and `dir` can't be opened.
    pub fn of(dir: &Path) -> io::Result<Self> {
        Self::named(dir, SOCKET_FILE)
    }

    fn named(dir: &Path, name: &str) -> io::Result<Self> {
        let path = dir.join(name);
        if path.as_os_str().len() <= SOCKET_PATH_BYTES_MAX {
            return Ok(Self { path, _alias: None });
        }
        let alias = DirectoryAlias::of(dir)?;
        Ok(Self { path: alias.path().join(name), _alias: Some(alias) })
    }

    /// The path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// A listening socket. Dropping it deletes its file.
#[derive(Debug)]
pub(super) struct ApiSocket {
    pub(super) listener: UnixListener,
    path: PathBuf,
    /// Identifies the file, because a later process may have created its own with the same name.
    inode: u64,
}

impl ApiSocket {
    /// Listens in `dir`. Only this user can connect. A socket from an earlier process is replaced. The caller holds the
    /// directory's lock, so no running process can be using it.
    pub(super) fn bind(dir: &Path) -> io::Result<Self> {
        const NEW: &str = "apolo.sock.new";
        let new = dir.join(NEW);
        let path = dir.join(SOCKET_FILE);
        match fs::remove_file(&new) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(SocketPath::named(dir, NEW)?.path())?;
        fs::set_permissions(&new, Permissions::from_mode(0o600))?;
        let inode = fs::metadata(&new)?.ino();
        fs::rename(&new, &path)?;
        Ok(Self { listener, path, inode })
    }
}

impl Drop for ApiSocket {
    fn drop(&mut self) {
        if fs::metadata(&self.path).is_ok_and(|there| there.ino() == self.inode) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn only_the_owner_may_open_it_and_it_goes_with_the_process() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(SOCKET_FILE), "left by a dead process").unwrap();

        let socket = ApiSocket::bind(dir.path()).unwrap();
        let mode = fs::metadata(dir.path().join(SOCKET_FILE)).unwrap().permissions().mode();
        UnixStream::connect(SocketPath::of(dir.path()).unwrap().path()).await.unwrap();
        drop(socket);

        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_deep_directory_is_no_obstacle() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("x".repeat(200));
        fs::create_dir(&deep).unwrap();

        let _socket = ApiSocket::bind(&deep).unwrap();

        UnixStream::connect(SocketPath::of(&deep).unwrap().path()).await.unwrap();
    }
}
