//! The holder's side of read leases: decides whether a request may read the local replica of `meta`.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use protocol::peer::lease::{Leader, ReadLease};
use raft_store::mistakes::{Mistake, makes};

/// The read lease of this node. Every invocation checks it, so the check is lock-free.
#[derive(Debug, Default)]
pub struct Holder {
    /// When the lease expires, in nanoseconds since boot. The value is `u64::MAX` if the lease is permanent.
    expiry_ns: AtomicU64,
    must_apply: AtomicU64,
    last: Mutex<Last>,
}

#[derive(Debug, Default)]
struct Last {
    /// The leader that granted the lease, and when it was requested.
    leader: Leader,
    sent_at: Duration,
    /// Whether other nodes are members of the cluster, or are about to be.
    has_peers: bool,
}

impl Holder {
    /// Creates a holder that has no lease.
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether a request may read the local replica, whose applied index is `applied`.
    ///
    /// `now` must be read after the request arrived. The lease may safely expire while the request is still reading.
    pub fn valid(&self, now: Duration, applied: u64) -> bool {
        // Load `expiry_ns` first: a reader that sees a later expiry then also sees the matching `must_apply`.
        let ends = self.expiry_ns.load(Ordering::Acquire);
        (nanos(now) < ends || ends > 0 && makes(Mistake::ReadsAfterLease))
            && applied >= self.must_apply.load(Ordering::Relaxed)
    }

    /// Stores the lease that was granted to a request. `sent_at` must have been read *before* the request was sent.
    ///
    /// Grants from an older leader or for an older request are ignored.
    pub fn renewed(&self, sent_at: Duration, lease: &ReadLease) {
        let mut last = self.last.lock();
        if lease.leader < last.leader || sent_at < last.sent_at {
            return;
        }
        (last.leader, last.sent_at) = (lease.leader, sent_at);
        let until = nanos(sent_at + Duration::from_micros(lease.length_us));
        self.must_apply.fetch_max(lease.must_apply, Ordering::Relaxed);
        self.expiry_ns.fetch_max(until, Ordering::Release);
    }

    /// Makes the lease permanent in a single-node cluster. Call once the node leads and has applied an entry of its own
    /// term. Returns false and does nothing after [`Holder::expect_peers`].
    pub fn keep_for_ever(&self) -> bool {
        let last = self.last.lock();
        if !last.has_peers {
            self.expiry_ns.store(u64::MAX, Ordering::Release);
        }
        !last.has_peers
    }

    /// Ends the permanent lease. Call before another node is added to the membership.
    pub fn expect_peers(&self) {
        let mut last = self.last.lock();
        last.has_peers = true;
        self.expiry_ns.store(0, Ordering::Release);
    }

    /// Drops the lease, because the session has ended. The node has no lease until the next one is granted.
    pub fn give_up(&self) {
        let _last = self.last.lock();
        self.expiry_ns.store(0, Ordering::Release);
    }

    /// When the lease ends; in the past if there is none.
    #[cfg(test)]
    pub fn until(&self) -> Duration {
        Duration::from_nanos(self.expiry_ns.load(Ordering::Relaxed))
    }
}

/// Converts `time` to nanoseconds. The result would overflow only after 584 years of uptime.
fn nanos(time: Duration) -> u64 {
    time.as_secs() * 1_000_000_000 + u64::from(time.subsec_nanos())
}

#[cfg(test)]
mod tests {
    use protocol::NodeId;

    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn lease(term: u64, length_ms: u64, must_apply: u64) -> ReadLease {
        ReadLease { leader: Leader { term, node: NodeId(1) }, length_us: length_ms * 1000, must_apply }
    }

    #[test]
    fn a_lease_counts_from_when_it_was_asked_for_and_where_all_is_applied() {
        let holder = Holder::new();
        assert!(!holder.valid(ms(0), 9));
        holder.renewed(ms(1000), &lease(1, 100, 9));
        assert!(holder.valid(ms(1099), 9));
        assert!(!holder.valid(ms(1100), 9));
        assert!(!holder.valid(ms(1050), 8));
    }

    #[test]
    fn answers_out_of_order_change_nothing() {
        let holder = Holder::new();
        holder.renewed(ms(1000), &lease(2, 100, 9));
        holder.renewed(ms(1050), &lease(1, 100, 9));
        holder.renewed(ms(990), &lease(2, 1000, 9));
        assert_eq!(holder.until(), ms(1100));
        // A later leader whose quorum answered long ago does not shorten what was granted.
        holder.renewed(ms(1050), &lease(3, 10, 12));
        assert_eq!(holder.until(), ms(1100));
        assert!(!holder.valid(ms(1070), 11));
    }

    #[test]
    fn a_node_alone_reads_for_ever_until_it_is_not() {
        let holder = Holder::new();
        assert!(holder.keep_for_ever());
        assert!(holder.valid(ms(1 << 40), 0));
        holder.expect_peers();
        assert!(!holder.valid(ms(1), 0));
        // Who found it alone a moment ago comes too late.
        assert!(!holder.keep_for_ever());
        assert!(!holder.valid(ms(1), 0));
        holder.renewed(ms(1), &lease(1, 100, 0));
        assert!(holder.valid(ms(2), 0));
    }
}
