//! The process that holds a sandbox's user and network namespaces, and makes sockets in them.
//!
//! Its input is a Unix socket. Each request there gets one answer: a socket, or the text of an error.

use std::{
    fs,
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::process::CommandExt as _,
    },
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use rustix::{
    cmsg_space,
    io::retry_on_intr,
    net::{
        AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags, Shutdown, SocketFlags, SocketType, recvmsg, sendmsg,
        shutdown, socketpair,
    },
    process::{getegid, geteuid},
    thread::UnshareFlags,
};
use serde::{Deserialize, Serialize};

use super::{loopback, mounts::unshare, tables};

/// Enough for an address or an error.
const MESSAGE_BYTES_MAX: usize = 512;

/// On a loopback device, a connection only waits while the listener's queue is full.
const CONNECT_WITHIN: Duration = Duration::from_secs(1);

/// The process outside has this, and [`keep`] runs in the keeper.
#[derive(Debug)]
pub struct SandboxKeeper {
    id: u32,
    /// Locked from a request to its answer.
    link: Mutex<(OwnedFd, Child)>,
}

#[derive(Debug, Deserialize, Serialize)]
enum SocketRequest {
    Listen(SocketAddr),
    Connect(u16),
}

impl SandboxKeeper {
    /// Starts a command that calls [`keep`], and waits until it has the namespaces.
    pub fn start(mut command: Command) -> io::Result<Self> {
        let (channel, other_end) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        // In its own group, it outlasts Ctrl-C.
        command.stdin(other_end).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let child = command.spawn()?;
        // The command still has the other end, which would hide the keeper's end.
        drop(command);
        let id = child.id();
        let started = receive_answer(&channel).and_then(|_| map_ids(id));
        let keeper = Self { id, link: Mutex::new((channel, child)) };
        started.inspect_err(|_| keeper.end())?;
        Ok(keeper)
    }

    /// The process id, for [`enter`](super::enter).
    pub fn id(&self) -> u32 {
        self.id
    }

    /// Listens inside, on any address.
    pub fn listen(&self, address: SocketAddr) -> io::Result<TcpListener> {
        self.ask(&SocketRequest::Listen(address)).map(TcpListener::from)
    }

    /// Connects to a port of `localhost` inside. This blocks.
    pub fn connect(&self, port: u16) -> io::Result<TcpStream> {
        self.ask(&SocketRequest::Connect(port)).map(TcpStream::from)
    }

    /// Waits until the keeper has removed its folder, and has ended.
    pub fn end(&self) {
        let (channel, child) = &mut *self.link.lock().unwrap_or_else(PoisonError::into_inner);
        // Both fail only if it has ended already.
        let _ = shutdown(channel, Shutdown::Both);
        let _ = child.wait();
    }

    fn ask(&self, request: &SocketRequest) -> io::Result<OwnedFd> {
        let (channel, _) = &*self.link.lock().unwrap_or_else(PoisonError::into_inner);
        send(channel, &serde_json::to_vec(request)?, None)?;
        receive_answer(channel)?.ok_or_else(|| io::Error::other("no file descriptor is free"))
    }
}

/// Makes the namespaces, and answers requests until the process outside ends. Then it removes `folder`. Call it in a
/// process with one thread.
pub fn keep(folder: &Path) -> io::Result<()> {
    let served = serve(io::stdin().as_fd());
    // Only a process with the namespace's privileges can remove the closed folders that an overlay leaves.
    fs::remove_dir_all(folder).and(served)
}

fn serve(channel: BorrowedFd<'_>) -> io::Result<()> {
    let made = unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNET);
    send_answer(channel, made.and_then(|()| loopback::bring_up()).map(|()| None))?;
    loop {
        let (request, _) = receive(channel)?;
        if request.is_empty() {
            return Ok(());
        }
        send_answer(channel, make_socket(&serde_json::from_slice(&request)?).map(Some))?;
    }
}

fn make_socket(request: &SocketRequest) -> io::Result<OwnedFd> {
    match *request {
        SocketRequest::Listen(address) => {
            loopback::add_address(address.ip())?;
            TcpListener::bind(address).map(OwnedFd::from)
        }
        SocketRequest::Connect(port) => {
            let connect = |address| TcpStream::connect_timeout(&address, CONNECT_WITHIN);
            connect((Ipv4Addr::LOCALHOST, port).into())
                .or_else(|error| connect((Ipv6Addr::LOCALHOST, port).into()).or(Err(error)))
                .map(OwnedFd::from)
        }
    }
}

/// Users and groups keep their ids inside. Only root may map other ids than its own.
fn map_ids(keeper: u32) -> io::Result<()> {
    let write = |file: &str, text: &str| fs::write(format!("/proc/{keeper}/{file}"), text);
    if geteuid().is_root() {
        write("uid_map", &tables::own_ids("uid_map")?)?;
        return write("gid_map", &tables::own_ids("gid_map")?);
    }
    write("uid_map", &format!("{0} {0} 1", geteuid().as_raw()))?;
    write("setgroups", "deny")?;
    write("gid_map", &format!("{0} {0} 1", getegid().as_raw()))
}

fn send_answer(channel: impl AsFd, answer: io::Result<Option<OwnedFd>>) -> io::Result<()> {
    let (result, socket) = match answer {
        Ok(socket) => (Ok(()), socket),
        Err(error) => (Err(error.to_string()), None),
    };
    send(channel, &serde_json::to_vec(&result)?, socket.as_ref().map(AsFd::as_fd))
}

fn receive_answer(channel: impl AsFd) -> io::Result<Option<OwnedFd>> {
    let (answer, socket) = receive(channel)?;
    if answer.is_empty() {
        return Err(io::Error::other("the process that holds the namespaces has ended"));
    }
    let result: Result<(), String> = serde_json::from_slice(&answer)?;
    result.map(|()| socket).map_err(io::Error::other)
}

fn send(channel: impl AsFd, bytes: &[u8], socket: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if socket.is_some() {
        control.push(SendAncillaryMessage::ScmRights(socket.as_slice()));
    }
    retry_on_intr(|| sendmsg(&channel, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL))?;
    Ok(())
}

/// The message is empty if the other side has ended.
fn receive(channel: impl AsFd) -> io::Result<(Vec<u8>, Option<OwnedFd>)> {
    let mut bytes = vec![0; MESSAGE_BYTES_MAX];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = retry_on_intr(|| {
        recvmsg(&channel, &mut [IoSliceMut::new(&mut bytes)], &mut control, RecvFlags::CMSG_CLOEXEC)
    })?;
    bytes.truncate(received.bytes);
    let socket = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
        _ => None,
    });
    Ok((bytes, socket))
}
