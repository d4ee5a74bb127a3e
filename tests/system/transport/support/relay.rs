//! A relay for the datagrams between any clients and one node. It can drop datagrams, as if the node were dead or the
//! network broken.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
};

use harness::anywhere;

use tokio::{net::UdpSocket, task::JoinSet};

pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    /// Whether to drop datagrams to the node.
    pub(crate) deaf: Arc<AtomicBool>,
    /// Whether to drop datagrams from the node.
    pub(crate) mute: Arc<AtomicBool>,
    /// How many datagrams for the node have arrived.
    pub(crate) seen: Arc<AtomicUsize>,
    pub(crate) sizes: Arc<Sizes>,
    _tasks: JoinSet<()>,
}

/// The sizes of the datagrams to the node, in bytes.
pub(crate) struct Sizes {
    /// Larger ones are dropped.
    pub(crate) limit: AtomicUsize,
    /// The largest that was passed on.
    pub(crate) largest: AtomicUsize,
}

impl Relay {
    pub(crate) async fn to(node: SocketAddr) -> Self {
        let outside = Arc::new(UdpSocket::bind(anywhere()).await.expect("a port"));
        let address = outside.local_addr().expect("it is bound");
        let [deaf, mute] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
        let seen = Arc::new(AtomicUsize::new(0));
        let sizes = Arc::new(Sizes { limit: usize::MAX.into(), largest: 0.into() });
        let mut tasks = JoinSet::new();
        tasks.spawn(carry(outside, node, deaf.clone(), mute.clone(), seen.clone(), sizes.clone()));
        Self { address, deaf, mute, seen, sizes, _tasks: tasks }
    }

    pub(crate) fn cut(&self, cut: bool) {
        self.deaf.store(cut, SeqCst);
        self.mute.store(cut, SeqCst);
    }
}

async fn carry(
    outside: Arc<UdpSocket>,
    node: SocketAddr,
    deaf: Arc<AtomicBool>,
    mute: Arc<AtomicBool>,
    seen: Arc<AtomicUsize>,
    sizes: Arc<Sizes>,
) {
    let mut inside: BTreeMap<SocketAddr, Arc<UdpSocket>> = BTreeMap::new();
    let mut backs = JoinSet::new();
    let mut buffer = vec![0; 65536];
    loop {
        let Ok((length, from)) = outside.recv_from(&mut buffer).await else { continue };
        seen.fetch_add(1, SeqCst);
        if let std::collections::btree_map::Entry::Vacant(vacant) = inside.entry(from) {
            let socket = Arc::new(UdpSocket::bind(anywhere()).await.expect("a port"));
            vacant.insert(socket.clone());
            let outside = outside.clone();
            let mute = mute.clone();
            backs.spawn(async move {
                let mut buffer = vec![0; 65536];
                loop {
                    let Ok((length, _)) = socket.recv_from(&mut buffer).await else { continue };
                    if !mute.load(SeqCst) {
                        let _ = outside.send_to(&buffer[..length], from).await;
                    }
                }
            });
        }
        if !deaf.load(SeqCst) && length <= sizes.limit.load(SeqCst) {
            sizes.largest.fetch_max(length, SeqCst);
            let _ = inside[&from].send_to(&buffer[..length], node).await;
        }
    }
}
