//! Shares [`Grants`] between tasks, by adding a lock and async waiting.

use std::time::Duration;

use parking_lot::Mutex;
use protocol::peer::lease::{Renew, Renewed};
use raft_store::mistakes::{Mistake, makes};
use tokio::{sync::watch, time::sleep};
use whisp_base::clock::boot_now;

use super::{Grants, Lengths, Quorum};
use crate::shared_index::SharedIndex;

/// The leases that this process grants.
#[derive(Debug)]
pub struct Leases {
    grants: Mutex<Grants>,
    /// The latest [`Grants::settled_index`], updated only while there are waiters.
    settled: watch::Sender<u64>,
    /// Coalesces read index requests.
    read: SharedIndex,
}

impl Leases {
    /// See [`Grants::new`].
    pub fn new(lengths: Lengths, silence: Duration) -> Self {
        let grants = Mutex::new(Grants::new(lengths, silence, boot_now()));
        Self { grants, settled: watch::Sender::new(0), read: SharedIndex::default() }
    }

    /// Runs `job` under the lock, so it must be short. Then wakes the writes that may now be acknowledged.
    pub fn with<T>(&self, job: impl FnOnce(&mut Grants) -> T) -> T {
        let mut grants = self.grants.lock();
        let done = job(&mut grants);
        if self.settled.receiver_count() > 0 {
            let index = grants.settled_index(boot_now());
            // The index is published under the lock, so that an older value never overwrites a newer one.
            self.settled.send_if_modified(|settled| std::mem::replace(settled, index) != index);
        }
        done
    }

    /// Answers a node's renewal request.
    ///
    /// No lease is granted without a `quorum`. `read_index` asks Raft for the index that a read has to wait for, and
    /// returns `None` if Raft does not answer. One call of it serves all the requests that are waiting when it begins.
    ///
    /// This method is cancel safe. If it is cancelled, the node gets no lease, but writes may still wait for the lease
    /// that it would have had.
    pub async fn renew<R>(&self, renew: &Renew, quorum: Option<Quorum>, read_index: impl FnOnce() -> R) -> Renewed
    where
        R: Future<Output = Option<u64>>,
    {
        let record = || {
            self.with(|grants| {
                let now = boot_now();
                // A young lease needs no renewal. Without a quorum, `record` notes the progress and grants nothing.
                let quorum = quorum.filter(|_| !grants.is_young(renew.session, now));
                grants.record(renew, quorum, now)
            })
        };
        let index = async { self.read.after(self.read.begun(), || async { read_index().await.ok_or(()) }).await.ok() };
        let answer = |recorded, must_apply| self.with(|grants| grants.answer(recorded, must_apply));
        if makes(Mistake::ReadsIndexBeforeRecording) {
            let early = index.await;
            return record().map_or_else(|refused| refused, |recorded| answer(recorded, early));
        }
        match record() {
            Ok(recorded) => answer(recorded, index.await),
            Err(refused) => refused,
        }
    }

    /// Waits until the write applied at `index` may be acknowledged: at most one lease duration after the last grant to
    /// a node that has not applied it.
    pub async fn settle(&self, index: u64) {
        let mut settled = self.settled.subscribe();
        while let Err(until) = self.with(|grants| grants.settled(index, boot_now())) {
            tokio::select! {
                // `self` owns the sender, so the wait cannot fail.
                _ = settled.wait_for(|settled| *settled >= index) => {}
                () = sleep(until.saturating_sub(boot_now())) => {}
            }
        }
    }

    /// Stops granting leases and waits until all have ended, after which leadership may be transferred. Granting
    /// resumes when the returned guard is dropped.
    pub async fn end_all(&self) -> Ended<'_> {
        let until = self.with(Grants::stop_granting);
        let ended = Ended(self);
        while let Some(left) = until.checked_sub(boot_now()).filter(|left| !left.is_zero()) {
            sleep(left).await;
        }
        ended
    }
}

/// A guard that keeps granting suspended. No lease is active while it exists.
#[must_use = "leases are granted again when it is dropped"]
pub struct Ended<'a>(&'a Leases);

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        self.0.with(Grants::resume);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::{pending, ready},
        sync::{
            Arc,
            atomic::{AtomicU64, Ordering},
        },
    };

    use protocol::{NodeId, SessionId, peer::lease::Leader};
    use tokio::{
        sync::Semaphore,
        time::{Instant, timeout},
    };

    use super::*;
    use crate::leases::Holder;

    fn session(node: u64) -> SessionId {
        SessionId { node: NodeId(node), incarnation: 1 }
    }

    fn quorum(sent_at: Duration) -> Option<Quorum> {
        Some(Quorum { sent_at, refusal: Duration::MAX })
    }

    fn leases(refusal_ms: u64, nodes: u64) -> Leases {
        let leases = Leases::new(Lengths { refusal: Duration::from_millis(refusal_ms) }, Duration::ZERO);
        let leader = Leader { term: 1, node: NodeId(1) };
        leases.with(|grants| grants.lead(leader, 10, (1..=nodes).map(session), boot_now()));
        leases
    }

    async fn renew(leases: &Leases, node: u64, applied: u64, read_index: Option<u64>) -> Renewed {
        leases.renew(&Renew { session: session(node), applied }, quorum(boot_now()), || ready(read_index)).await
    }

    #[tokio::test]
    async fn a_write_is_settled_once_all_who_hold_a_lease_have_applied_it() {
        let leases = leases(60_000, 2);
        for node in 1..=2 {
            assert!(matches!(renew(&leases, node, 10, Some(10)).await, Renewed::Granted(_)));
        }
        let settled = leases.settle(11);
        tokio::pin!(settled);
        renew(&leases, 1, 11, Some(11)).await;
        assert!(timeout(Duration::from_millis(20), &mut settled).await.is_err());
        renew(&leases, 2, 11, Some(11)).await;
        timeout(Duration::from_secs(10), settled).await.unwrap();
    }

    #[tokio::test]
    async fn a_write_is_settled_when_the_leases_have_ended() {
        let leases = leases(1_000, 1);
        let start = Instant::now();
        assert!(matches!(renew(&leases, 1, 10, Some(10)).await, Renewed::Granted(_)));
        leases.settle(11).await;
        assert!(start.elapsed() >= Duration::from_millis(900));
        assert!(leases.with(|grants| grants.may_vote(boot_now())));
    }

    /// That they are not read here yet, nobody would notice.
    #[tokio::test]
    async fn writes_while_the_index_is_asked_for_wait_for_the_lease() {
        let leases = leases(1_000, 1);
        let asked = Renew { session: session(1), applied: 10 };
        let sent_at = boot_now();
        let read_index = || async {
            leases.settle(11).await;
            Some(10)
        };
        let Renewed::Granted(lease) = leases.renew(&asked, quorum(sent_at), read_index).await else {
            panic!("nothing was granted")
        };
        let holder = Holder::new();
        holder.renewed(sent_at, &lease);
        assert!(!holder.valid(boot_now(), 10), "an old version would run");
    }

    /// The test above finds it, in a process that makes the mistake.
    #[test]
    fn an_index_that_is_asked_for_too_early_is_found() {
        let test = "leases::shared_grants::tests::writes_while_the_index_is_asked_for_wait_for_the_lease";
        let mut command = std::process::Command::new(std::env::current_exe().unwrap());
        let mistake = format!("{:?}", Mistake::ReadsIndexBeforeRecording);
        let output = command.args(["--exact", test]).env(raft_store::mistakes::VARIABLE, mistake).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains("an old version would run"), "{said}");
    }

    #[tokio::test]
    async fn leases_have_ended_when_leadership_may_be_handed_over() {
        let leases = leases(100, 1);
        renew(&leases, 1, 10, Some(10)).await;
        let ended = leases.end_all().await;
        assert!(leases.with(|grants| grants.may_vote(boot_now())));
        assert_eq!(renew(&leases, 1, 10, Some(10)).await, Renewed::Heard);
        drop(ended);
        assert!(matches!(renew(&leases, 1, 10, Some(10)).await, Renewed::Granted(_)));
    }

    #[tokio::test]
    async fn one_read_index_serves_all_who_were_recorded_before_it_was_asked_for() {
        let leases = Arc::new(leases(60_000, 50));
        let calls = Arc::new(AtomicU64::new(0));
        let answers = Arc::new(Semaphore::new(0));
        let ask = |node: u64| {
            let (leases, calls, answers) = (Arc::clone(&leases), Arc::clone(&calls), Arc::clone(&answers));
            async move {
                let read_index = || async {
                    let call = calls.fetch_add(1, Ordering::SeqCst);
                    answers.acquire().await.unwrap().forget();
                    Some(10 + call)
                };
                let renew = Renew { session: session(node), applied: 10 };
                leases.renew(&renew, quorum(boot_now()), read_index).await
            }
        };
        // One thread: each runs until it waits before the next does.
        let first = tokio::spawn(ask(1));
        tokio::task::yield_now().await;
        let others: Vec<_> = (2..=50).map(|node| tokio::spawn(ask(node))).collect();
        tokio::task::yield_now().await;
        answers.add_permits(2);
        assert!(matches!(first.await.unwrap(), Renewed::Granted(lease) if lease.must_apply == 10));
        for other in others {
            assert!(matches!(other.await.unwrap(), Renewed::Granted(lease) if lease.must_apply == 11));
        }
        assert_eq!(calls.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn who_gives_up_asking_keeps_nobody_from_it() {
        let leases = leases(60_000, 2);
        let request = Renew { session: session(1), applied: 10 };
        let asked = leases.renew(&request, quorum(boot_now()), pending::<Option<u64>>);
        assert!(timeout(Duration::from_millis(10), asked).await.is_err());
        assert!(matches!(renew(&leases, 2, 10, Some(10)).await, Renewed::Granted(_)));
    }
}
