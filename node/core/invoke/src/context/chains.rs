//! Finds the chain of a call by its source address, for clients that do not pass their transaction ID on.

use std::{collections::HashMap, net::IpAddr};

use parking_lot::RwLock;
use protocol::call::CallChain;

/// The chains of this node's running activations, by the source address of their containers.
#[derive(Default)]
pub(crate) struct ContainerChains(RwLock<HashMap<IpAddr, CallChain>>);

/// Keeps an entry in [`ContainerChains`] until it is dropped.
pub(crate) struct ChainGuard<'a> {
    table: &'a ContainerChains,
    address: IpAddr,
}

impl ContainerChains {
    /// Stores nothing for an empty `chain`, or for a container without an `address`.
    pub fn register(&self, address: Option<IpAddr>, chain: CallChain) -> Option<ChainGuard<'_>> {
        let address = address.filter(|_| !chain.is_empty())?;
        self.0.write().insert(address, chain);
        Some(ChainGuard { table: self, address })
    }

    pub fn get(&self, address: IpAddr) -> Option<CallChain> {
        if address.is_loopback() {
            return None;
        }
        self.0.read().get(&address).cloned()
    }
}

impl Drop for ChainGuard<'_> {
    fn drop(&mut self) {
        self.table.0.write().remove(&self.address);
    }
}
