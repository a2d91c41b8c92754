//! The locks of one namespace. They are one document, so that every write can drop those of killed clients.

use std::collections::BTreeMap;

use protocol::{
    command::MetaOp,
    document::{Document, Table},
};
use serde::{Deserialize, Serialize};

/// It outlasts an election.
pub(super) const LIFETIME_MS: u64 = 15_000;
const MAX_LOCKS: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeploymentLocks {
    by_name: BTreeMap<String, Lock>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Lock {
    holder: String,
    expires_ms: u64,
}

impl Document for DeploymentLocks {
    const TABLE: Table = Table::DEPLOYMENT_LOCKS;
}

impl DeploymentLocks {
    pub fn expire(&mut self, now_ms: u64) {
        self.by_name.retain(|_, lock| now_ms < lock.expires_ms);
    }

    pub fn take(&mut self, name: &str, holder: &str, now_ms: u64) -> Result<(), &'static str> {
        match self.by_name.get(name) {
            Some(lock) if lock.holder != holder => return Err("Another deployment of the project is under way."),
            None if self.by_name.len() >= MAX_LOCKS => {
                return Err("Too many deployments are under way in the namespace.");
            }
            _ => {}
        }
        self.by_name.insert(name.to_owned(), Lock { holder: holder.to_owned(), expires_ms: now_ms + LIFETIME_MS });
        Ok(())
    }

    pub fn release(&mut self, name: &str, holder: &str) {
        self.by_name.retain(|other, lock| other != name || lock.holder != holder);
    }

    /// A namespace without locks has no document.
    pub fn write(&self, key: &str) -> MetaOp {
        if self.by_name.is_empty() { Self::delete(key) } else { self.put(key) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_bytes_are_frozen() {
        whisp_testkit::frozen::assert_sample::<DeploymentLocks>("deployment-locks");
    }

    #[test]
    fn a_lock_ends_when_its_holder_releases_it_or_stops_renewing_it() {
        let mut locks = DeploymentLocks::default();
        locks.take("shop", "a", 0).unwrap();
        locks.take("shop", "a", 1000).unwrap();
        locks.release("shop", "b");
        locks.expire(LIFETIME_MS);
        assert!(locks.take("shop", "b", LIFETIME_MS).is_err());
        locks.expire(LIFETIME_MS + 1000);
        locks.take("shop", "b", LIFETIME_MS + 1000).unwrap();
        locks.release("shop", "b");
        assert!(matches!(locks.write("n/"), MetaOp::Delete(_)));
    }

    #[test]
    fn a_full_namespace_still_renews() {
        let mut locks = DeploymentLocks::default();
        (0..MAX_LOCKS).for_each(|number| locks.take(&number.to_string(), "a", 0).unwrap());
        assert!(locks.take("more", "a", 0).is_err() && locks.take("0", "a", 1).is_ok());
    }
}
