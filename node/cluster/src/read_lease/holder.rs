//! The node's side: may a request read the local copy of `meta`?

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use protocol::peer::lease::{Leader, ReadLease};
use raft_store::mistakes::{Mistake, makes};

/// The read lease of this node. Asked by every invocation, so asking takes no lock.
#[derive(Debug, Default)]
pub struct Holder {
    /// Nanoseconds; `u64::MAX`: for ever.
    until: AtomicU64,
    must_apply: AtomicU64,
    last: Mutex<Last>,
}

#[derive(Debug, Default)]
struct Last {
    /// Whose lease this is, and when it was asked for.
    leader: Leader,
    sent_at: Duration,
    /// Others are members, or about to be.
    has_company: bool,
}

impl Holder {
    /// Without a lease.
    pub fn new() -> Self {
        Self::default()
    }

    /// May a request that is here already read the local copy, which has `applied`?
    ///
    /// `now` is read after the request has arrived. What happens later does no harm: that the lease ends while the request is
    /// still looking things up.
    pub fn valid(&self, now: Duration, applied: u64) -> bool {
        // In this order: who sees a later end sees also what must be applied for it.
        let ends = self.until.load(Ordering::Acquire);
        (nanos(now) < ends || ends > 0 && makes(Mistake::ReadsAfterLease))
            && applied >= self.must_apply.load(Ordering::Relaxed)
    }

    /// Takes what was granted to the request sent at `sent_at`, a time read *before* it was sent.
    ///
    /// What an older leader grants, or what answers an older request, changes nothing.
    pub fn renewed(&self, sent_at: Duration, lease: &ReadLease) {
        let mut last = self.last.lock();
        if lease.leader < last.leader || sent_at < last.sent_at {
            return;
        }
        (last.leader, last.sent_at) = (lease.leader, sent_at);
        let until = nanos(sent_at + Duration::from_micros(lease.length_us));
        self.must_apply.fetch_max(lease.must_apply, Ordering::Relaxed);
        self.until.fetch_max(until, Ordering::Release);
    }

    /// For the leader of a cluster that is this node alone: there is nobody to ask and nobody to wait for. To be called when
    /// it leads and has applied an entry of its own leadership. Says no, and does nothing, after [`Holder::expect_company`].
    pub fn keep_for_ever(&self) -> bool {
        let last = self.last.lock();
        if !last.has_company {
            self.until.store(u64::MAX, Ordering::Release);
        }
        !last.has_company
    }

    /// To be called before another node is named by the membership: from now on this node needs leases as all do.
    pub fn expect_company(&self) {
        let mut last = self.last.lock();
        last.has_company = true;
        self.until.store(0, Ordering::Release);
    }

    /// The session has ended: there is no lease until the next is granted.
    pub fn give_up(&self) {
        let _last = self.last.lock();
        self.until.store(0, Ordering::Release);
    }

    /// When the lease ends; in the past if there is none.
    #[cfg(test)]
    pub fn until(&self) -> Duration {
        Duration::from_nanos(self.until.load(Ordering::Relaxed))
    }
}

/// A machine that runs for 584 years restarts before this overflows.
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
        holder.expect_company();
        assert!(!holder.valid(ms(1), 0));
        // Who found it alone a moment ago comes too late.
        assert!(!holder.keep_for_ever());
        assert!(!holder.valid(ms(1), 0));
        holder.renewed(ms(1), &lease(1, 100, 0));
        assert!(holder.valid(ms(2), 0));
    }
}
