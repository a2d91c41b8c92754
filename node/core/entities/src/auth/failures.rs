//! Failed logins, counted per source address.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
};

use parking_lot::Mutex;

/// Maximum number of tracked addresses. Failures from further addresses count as over the limit.
const MAX_ADDRESSES: usize = 4096;

/// Counts failures per wall-clock minute, in bounded memory. Only failed logins consult it, so it cannot lock out a
/// correct key.
pub struct FailedLogins {
    /// Per minute; 0 disables the limit.
    limit: u32,
    counts: AddressCounts,
}

/// Counts events per source address and wall-clock minute, in bounded memory.
#[derive(Default)]
pub struct AddressCounts(Mutex<HashMap<IpAddr, Count>>);

struct Count {
    minute: u64,
    count: u64,
}

impl FailedLogins {
    pub fn new(limit: u32) -> Self {
        Self { limit, counts: AddressCounts::default() }
    }

    /// Counts a failure and returns whether it exceeds the limit. Logs the first excess of an address in each minute.
    pub fn failed(&self, source: IpAddr, now_ms: u64) -> bool {
        tracing::debug!(client = %source, "login failed");
        if self.limit == 0 {
            return false;
        }
        let Some(count) = self.counts.increment(source, now_ms) else { return true };
        if count == u64::from(self.limit) + 1 {
            tracing::warn!(client = %source, limit = self.limit, "too many failed logins");
        }
        count > self.limit.into()
    }
}

impl AddressCounts {
    /// Increments and returns the count of `source`. `None` if the table is full.
    pub fn increment(&self, source: IpAddr, now_ms: u64) -> Option<u64> {
        let (mut table, source, minute) = (self.0.lock(), network(source), now_ms / 60_000);
        if table.len() >= MAX_ADDRESSES && !table.contains_key(&source) {
            table.retain(|_, entry| entry.minute == minute);
            if table.len() >= MAX_ADDRESSES {
                return None;
            }
        }
        let entry = table.entry(source).or_insert(Count { minute, count: 0 });
        if entry.minute != minute {
            *entry = Count { minute, count: 0 };
        }
        entry.count += 1;
        Some(entry.count)
    }
}

/// An IPv6 client can send from a whole /64.
fn network(source: IpAddr) -> IpAddr {
    match source.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn the_limit_applies_per_address_and_minute() {
        let logins = FailedLogins::new(3);
        assert_eq!([0, 1, 2, 3, 59_999].map(|now_ms| logins.failed(HERE, now_ms)), [false, false, false, true, true]);
        assert!(!logins.failed("192.0.2.1".parse().unwrap(), 0));
        assert!(!logins.failed(HERE, 60_000));
    }

    #[test]
    fn a_network_counts_as_one_source() {
        let logins = FailedLogins::new(1);
        let failed = |address: &str| logins.failed(address.parse().unwrap(), 0);
        assert_eq!(["2001:db8::1", "2001:db8::2", "2001:db8:0:1::1"].map(failed), [false, true, false]);
        // The same client through a dual-stack listener.
        assert_eq!(["192.0.2.1", "::ffff:192.0.2.1", "::ffff:192.0.2.2"].map(failed), [false, true, false]);
    }

    #[test]
    fn the_table_is_bounded_and_forgets_old_minutes() {
        let logins = FailedLogins::new(1);
        let address = |n: usize| IpAddr::from(std::net::Ipv4Addr::from_bits(n as u32));
        for n in 0..MAX_ADDRESSES {
            assert!(!logins.failed(address(n), 0));
        }
        assert!(logins.failed(address(MAX_ADDRESSES), 0), "an untracked address is over the limit");
        assert_eq!(logins.counts.0.lock().len(), MAX_ADDRESSES);
        assert!(!logins.failed(address(MAX_ADDRESSES), 60_000));
        assert_eq!(logins.counts.0.lock().len(), 1);
    }

    #[test]
    fn zero_disables_the_limit() {
        let logins = FailedLogins::new(0);
        assert!((0..1000).all(|_| !logins.failed(HERE, 0)));
    }
}
