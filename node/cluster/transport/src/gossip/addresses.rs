//! Addresses for discovering nodes, at startup and after chitchat has forgotten a dead node.

use std::{collections::VecDeque, io, net::SocketAddr, time::Duration};

use futures_util::future::join_all;

/// Maximum number of addresses remembered in addition to the seeds.
const MAX_DISCOVERED: usize = 256;

/// Timeout for one DNS lookup.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Addresses are stored unresolved, as `host:port`, because DNS records can change.
#[derive(Debug, Clone, Default)]
pub struct Addresses {
    seeds: Vec<String>,
    /// Discovered addresses, oldest first.
    discovered: VecDeque<String>,
}

impl Addresses {
    pub fn new(seeds: Vec<String>) -> Self {
        Self { seeds, discovered: VecDeque::new() }
    }

    /// Remembers `address` and returns whether it was new.
    pub fn meet(&mut self, address: &str) -> bool {
        if address.is_empty() || self.seeds.iter().chain(&self.discovered).any(|known| known == address) {
            return false;
        }
        if self.discovered.len() == MAX_DISCOVERED {
            self.discovered.pop_front();
        }
        self.discovered.push_back(address.to_owned());
        true
    }

    pub fn forget(&mut self, address: &str) {
        self.discovered.retain(|known| known != address);
    }

    /// Resolves all addresses, skipping those that fail.
    pub async fn resolve(&self) -> Vec<SocketAddr> {
        let found = join_all(self.seeds.iter().chain(&self.discovered).map(|address| resolve(address))).await;
        found.into_iter().flatten().flatten().collect()
    }
}

/// The IP addresses of `host:port`, at least one.
///
/// # Errors
/// If the address is malformed or the lookup fails.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let found: Vec<_> = tokio::time::timeout(LOOK_UP_TIMEOUT, tokio::net::lookup_host(address)).await??.collect();
    if found.is_empty() { Err(io::Error::other(format!("{address} has no IP address"))) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn seeds_stay_and_of_others_the_latest() {
        let mut addresses = Addresses::new(vec!["127.0.0.1:1".to_owned()]);
        assert!(!addresses.meet("127.0.0.1:1"));
        assert!(!addresses.meet(""));
        for port in 2..=MAX_DISCOVERED + 2 {
            assert!(addresses.meet(&format!("127.0.0.1:{port}")));
        }
        let ports: Vec<_> = addresses.resolve().await.iter().map(|address| usize::from(address.port())).collect();
        assert_eq!(ports, [1].into_iter().chain(3..=MAX_DISCOVERED + 2).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_text_that_is_no_address_hides_no_other() {
        let addresses = Addresses::new(vec!["no address".to_owned(), "localhost:7".to_owned()]);
        assert!(addresses.resolve().await.iter().any(|address| address.port() == 7));
    }
}
