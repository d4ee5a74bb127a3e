//! Systems without namespaces have no sandbox.

use std::{
    io,
    net::{SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::Command,
};

use super::SandboxLayout;

/// There is never one.
#[derive(Debug)]
pub enum SandboxKeeper {}

impl SandboxKeeper {
    pub fn start(_command: Command) -> io::Result<Self> {
        Err(unsupported())
    }

    pub fn id(&self) -> u32 {
        match *self {}
    }

    pub fn listen(&self, _address: SocketAddr) -> io::Result<TcpListener> {
        match *self {}
    }

    pub fn connect(&self, _port: u16) -> io::Result<TcpStream> {
        match *self {}
    }

    pub fn end(&self) {
        match *self {}
    }
}

pub fn keep(_folder: &Path) -> io::Result<()> {
    Err(unsupported())
}

pub fn enter(_keeper: u32, _layout: &SandboxLayout) -> io::Result<Vec<(PathBuf, io::Error)>> {
    Err(unsupported())
}

fn unsupported() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "only Linux has namespaces")
}
