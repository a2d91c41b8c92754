//! Finds the container that a request comes from.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Weak},
};

use parking_lot::RwLock;
use whisp_base::background;

use super::{ActionQueue, PoolRef, Pools};
use crate::{
    backend::{Container, ForkSockets},
    held::ContainerId,
    queue::PoolHandle,
};
use protocol::call::{ParentId, Parentage};

/// Maps each source address to the containers that have had it last. The containers' subnet bounds the size of the map.
#[derive(Default)]
pub(super) struct SourceAddresses(RwLock<HashMap<IpAddr, Senders>>);

#[derive(Clone)]
enum Senders {
    Container(WeakContainer),
    Forks(Vec<(Weak<ForkSockets>, WeakContainer)>),
}

/// Finds a container without keeping its queue alive.
#[derive(Clone)]
struct WeakContainer {
    queue: Weak<ActionQueue>,
    handle: PoolHandle,
    id: ContainerId,
}

impl WeakContainer {
    fn pool(&self) -> Option<PoolRef> {
        Some(PoolRef { queue: self.queue.upgrade()?, handle: self.handle })
    }

    fn is_leased(&self) -> bool {
        self.pool()
            .is_some_and(|pool| pool.try_lock().is_some_and(|mut it| it.containers.leased_mut(self.id).is_some()))
    }

    fn note_call(&self) -> Option<Parentage> {
        self.pool()?.try_lock()?.called_action(self.id)
    }
}

impl SourceAddresses {
    pub fn insert(&self, container: &dyn Container, pool: &PoolRef, id: ContainerId) {
        let shared_address = container.fork_sockets().map(|sockets| sockets.address());
        let Some(address) = shared_address.or_else(|| container.source_address()) else { return };
        let sender = WeakContainer { queue: Arc::downgrade(&pool.queue), handle: pool.handle, id };
        let mut table = self.0.write();
        let Some(sockets) = container.fork_sockets() else {
            table.insert(address, Senders::Container(sender));
            return;
        };
        let mut forks = if let Some(Senders::Forks(forks)) = table.remove(&address) { forks } else { Vec::new() };
        forks.retain(|(sockets, _)| sockets.strong_count() > 0);
        forks.push((Arc::downgrade(sockets), sender));
        table.insert(address, Senders::Forks(forks));
    }

    /// Returns the container with its [`Container::source_address`].
    async fn find(&self, peer: SocketAddr) -> Option<(IpAddr, WeakContainer)> {
        let senders = self.0.read().get(&peer.ip()).cloned()?;
        let forks = match senders {
            Senders::Container(sender) => return Some((peer.ip(), sender)),
            Senders::Forks(forks) => forks,
        };
        let busy = forks.into_iter().filter(|(_, sender)| sender.is_leased());
        let busy = Vec::from_iter(busy.filter_map(|(sockets, sender)| Some((sockets.upgrade()?, sender))));
        let (sockets, senders): (Vec<_>, Vec<_>) = busy.into_iter().unzip();
        let search = move || {
            let index = sockets.iter().position(|sockets| sockets.contains(peer))?;
            Some((sockets[index].alias(), index))
        };
        let (source, index) = background::blocking(search).await?;
        Some((source, senders[index].clone()))
    }
}

impl Pools {
    /// Notes that an invocation has arrived from `peer`. Returns the [`Container::source_address`] of its sender, and
    /// its parentage as a blocking call.
    pub async fn note_call_from(&self, peer: SocketAddr) -> (IpAddr, Parentage) {
        match self.inner.addresses.find(peer).await {
            Some((source, sender)) => (source, sender.note_call().unwrap_or_default()),
            None => (peer.ip(), Parentage::default()),
        }
    }

    /// Whether the activation `parent` runs on this node.
    pub fn runs_parent(&self, parent: Option<ParentId>) -> bool {
        self.inner.counters.parents.contains(parent)
    }
}
