//! Where to look for nodes: before the first contact, and once they were gone for longer than chitchat remembers.

use std::{collections::VecDeque, io, net::SocketAddr, time::Duration};

use futures_util::future::join_all;

/// More than so many beside the seeds are not remembered.
const MOST_MET: usize = 256;

/// A name server that is silent for longer has no answer.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Addresses as text, `host:port`: a name may stand for another address tomorrow.
#[derive(Debug, Clone, Default)]
pub struct Addresses {
    seeds: Vec<String>,
    /// The latest last.
    met: VecDeque<String>,
}

impl Addresses {
    pub fn new(seeds: Vec<String>) -> Self {
        Self { seeds, met: VecDeque::new() }
    }

    /// Returns whether it is a new one.
    pub fn meet(&mut self, address: &str) -> bool {
        if address.is_empty() || self.seeds.iter().chain(&self.met).any(|known| known == address) {
            return false;
        }
        if self.met.len() == MOST_MET {
            self.met.pop_front();
        }
        self.met.push_back(address.to_owned());
        true
    }

    /// The IP addresses of all that have some now.
    pub async fn resolve(&self) -> Vec<SocketAddr> {
        let found = join_all(self.seeds.iter().chain(&self.met).map(|address| resolve(address))).await;
        found.into_iter().flatten().flatten().collect()
    }
}

/// The IP addresses of `host:port`, at least one.
///
/// # Errors
/// It is no such text, or the name is not known.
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
        for port in 2..=MOST_MET + 2 {
            assert!(addresses.meet(&format!("127.0.0.1:{port}")));
        }
        let ports: Vec<_> = addresses.resolve().await.iter().map(|address| usize::from(address.port())).collect();
        assert_eq!(ports, [1].into_iter().chain(3..=MOST_MET + 2).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_text_that_is_no_address_hides_no_other() {
        let addresses = Addresses::new(vec!["no address".to_owned(), "localhost:7".to_owned()]);
        assert!(addresses.resolve().await.iter().any(|address| address.port() == 7));
    }
}
