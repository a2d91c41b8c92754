//! What a node knows about the instances that nodes have lent to each other. No I/O or clock.
//!
//! The lender lists its loans to all peers every second. A loan is a lease: the borrower keeps it only while the lists name it,
//! and the lender takes it back only after the borrower has said that it is over, or has been silent for longer than it may
//! keep it. Only these two nodes enforce the cap. The others use the lists to find the borrower.

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{FullyQualifiedName, NodeId};
use serde::{Deserialize, Serialize};

/// A node forgets the loans of a lender whose last list is this old.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// A lender takes back a loan whose borrower has not answered for this long.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// This bounds the size of a list.
const MAX_LENT: usize = 256;

/// One instance of an action, which its lender does not use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Loan {
    pub id: u64,
    pub action: FullyQualifiedName,
    pub borrower: NodeId,
    /// The lender no longer has the share that it has lent.
    pub is_recalled: bool,
}

/// All loans of one lender.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LoanList {
    /// It grows with each list, so that a delayed one changes nothing.
    pub serial: u64,
    pub loans: Vec<Loan>,
}

#[derive(Default)]
pub(crate) struct LoanLedger {
    /// Queues read this under their own locks, so it is never held while a cap changes.
    state: Mutex<State>,
    /// Held while the loans of a lender are taken and returned.
    borrowing: Mutex<()>,
    /// Held while this node sends a list, which keeps the lists in order.
    pub sending: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// This node and its own loans, each with the time of its borrower's last answer.
    lent: Vec<(NodeId, Loan, Instant)>,
    lenders: HashMap<NodeId, Lender>,
    next_serial: u64,
}

#[derive(Clone)]
struct Lender {
    list: LoanList,
    heard: Instant,
    /// When this node took each of the loans that it holds.
    held: HashMap<u64, Instant>,
    /// The loans to this node that are over, and that the lender still lists.
    ended: HashSet<u64>,
}

/// How this node changes the caps of its pools.
pub(crate) trait Caps {
    fn change(&self, action: &FullyQualifiedName, change: isize);

    /// Lowers the cap if this node does not need the instance, which it has `held_for` so long.
    fn try_return(&self, action: &FullyQualifiedName, held_for: Duration) -> bool;
}

impl LoanLedger {
    /// The instances of `action` that `peer` has borrowed, less those that it has lent.
    pub fn borrowed_by(&self, peer: NodeId, action: &FullyQualifiedName) -> isize {
        let state = self.state.lock();
        let own = state.lent.iter().map(|(lender, loan, _)| (*lender, loan));
        let heard = state.lenders.iter().flat_map(|(node, lender)| {
            lender.list.loans.iter().filter(|loan| !lender.ended.contains(&loan.id)).map(|loan| (*node, loan))
        });
        let loans = own.chain(heard).filter(|(_, loan)| loan.action == *action && !loan.is_recalled);
        loans.map(|(lender, loan)| isize::from(loan.borrower == peer) - isize::from(lender == peer)).sum()
    }

    pub fn lent(&self) -> Vec<Loan> {
        self.state.lock().lent.iter().map(|(_, loan, _)| loan.clone()).collect()
    }

    pub fn may_lend(&self) -> bool {
        self.state.lock().lent.len() < MAX_LENT
    }

    /// Records a loan by this node, which is `lender`, after it has lowered its cap.
    pub fn lend(&self, lender: NodeId, loan: Loan, now: Instant) {
        self.state.lock().lent.push((lender, loan, now));
    }

    pub fn recall(&self, id: u64) {
        self.state.lock().lent.iter_mut().for_each(|(_, loan, _)| loan.is_recalled |= loan.id == id);
    }

    /// The next list of this node. The serials continue after a restart, because they begin at the `unix_ms`.
    pub fn next_list(&self, unix_ms: u64) -> LoanList {
        let loans = self.lent();
        let mut state = self.state.lock();
        state.next_serial = unix_ms.max(state.next_serial + 1);
        LoanList { serial: state.next_serial, loans }
    }

    /// Takes back the loans that the `answers` to a list have ended, and those of silent borrowers. Returns their actions.
    pub fn settle(&self, answers: &HashMap<NodeId, Vec<u64>>, now: Instant) -> Vec<FullyQualifiedName> {
        let mut state = self.state.lock();
        let ended = state.lent.extract_if(.., |(_, loan, answered)| match answers.get(&loan.borrower) {
            Some(ended) => {
                *answered = now;
                ended.contains(&loan.id)
            }
            None => *answered + ANSWER_TIMEOUT <= now,
        });
        ended.map(|(_, loan, _)| loan.action).collect()
    }

    /// Takes and returns the loans to this node, which is `here`, that `list` names. Returns those that are over.
    pub fn receive(&self, here: NodeId, from: NodeId, list: LoanList, caps: &dyn Caps, now: Instant) -> Vec<u64> {
        let _borrowing = self.borrowing.lock();
        let empty = LoanList { serial: 0, loans: Vec::new() };
        let new = || Lender { list: empty, heard: now, held: HashMap::new(), ended: HashSet::new() };
        let mut lender = self.state.lock().lenders.get(&from).cloned().unwrap_or_else(new);
        if list.serial <= lender.list.serial {
            return Vec::new();
        }
        let is_listed = |id: u64| list.loans.iter().any(|loan| loan.id == id);
        lender.give_up(caps, |id| !is_listed(id));
        lender.ended.retain(|id| is_listed(*id));
        for loan in list.loans.iter().filter(|loan| loan.borrower == here) {
            let is_over = match lender.held.get(&loan.id) {
                Some(_) if loan.is_recalled => {
                    caps.change(&loan.action, -1);
                    true
                }
                Some(since) => caps.try_return(&loan.action, now.saturating_duration_since(*since)),
                None if loan.is_recalled || lender.ended.contains(&loan.id) => true,
                None => {
                    caps.change(&loan.action, 1);
                    lender.held.insert(loan.id, now);
                    false
                }
            };
            if is_over {
                lender.held.remove(&loan.id);
                lender.ended.insert(loan.id);
            }
        }
        (lender.list, lender.heard) = (list, now);
        let ended = lender.ended.iter().copied().collect();
        self.state.lock().lenders.insert(from, lender);
        ended
    }

    /// Gives up the loans of the lenders that have gone silent.
    pub fn expire(&self, caps: &dyn Caps, now: Instant) {
        let _borrowing = self.borrowing.lock();
        let is_silent = |_: &NodeId, lender: &mut Lender| lender.heard + LIST_TIMEOUT <= now;
        let silent: Vec<(NodeId, Lender)> = self.state.lock().lenders.extract_if(is_silent).collect();
        for (_, mut lender) in silent {
            lender.give_up(caps, |_| true);
        }
    }
}

impl Lender {
    fn give_up(&mut self, caps: &dyn Caps, is_over: impl Fn(u64) -> bool) {
        for loan in self.list.loans.iter().filter(|loan| is_over(loan.id)) {
            if self.held.remove(&loan.id).is_some() {
                caps.change(&loan.action, -1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const LENDER: NodeId = NodeId(1);
    const BORROWER: NodeId = NodeId(2);

    #[derive(Default)]
    struct FakeCaps {
        borrowed: Cell<isize>,
        is_unneeded: Cell<bool>,
    }

    impl Caps for FakeCaps {
        fn change(&self, _: &FullyQualifiedName, change: isize) {
            self.borrowed.set(self.borrowed.get() + change);
        }

        fn try_return(&self, action: &FullyQualifiedName, _: Duration) -> bool {
            self.is_unneeded.get().then(|| self.change(action, -1)).is_some()
        }
    }

    fn action() -> FullyQualifiedName {
        FullyQualifiedName::parse("guest/capped").unwrap()
    }

    /// The ledgers of a lender and of a borrower that has taken its loan.
    fn with_loan(caps: &FakeCaps, now: Instant) -> (LoanLedger, LoanLedger) {
        let (lender, borrower) = (LoanLedger::default(), LoanLedger::default());
        lender.lend(LENDER, Loan { id: 7, action: action(), borrower: BORROWER, is_recalled: false }, now);
        assert!(borrower.receive(BORROWER, LENDER, lender.next_list(0), caps, now).is_empty());
        assert_eq!(caps.borrowed.get(), 1);
        (lender, borrower)
    }

    #[test]
    fn a_returned_or_recalled_loan_is_not_taken_again_when_its_answer_is_lost_or_a_list_is_late() {
        for is_recalled in [false, true] {
            let (caps, now) = (FakeCaps::default(), Instant::now());
            let (lender, borrower) = with_loan(&caps, now);
            assert_eq!([LENDER, BORROWER].map(|node| lender.borrowed_by(node, &action())), [-1, 1]);
            let late = lender.next_list(0);
            if is_recalled {
                lender.recall(7)
            } else {
                caps.is_unneeded.set(true)
            }
            let answers = [(); 2].map(|()| borrower.receive(BORROWER, LENDER, lender.next_list(0), &caps, now));
            assert_eq!((answers, caps.borrowed.get()), ([vec![7], vec![7]], 0));
            assert_eq!(borrower.borrowed_by(LENDER, &action()), 0);

            assert_eq!(lender.settle(&[(BORROWER, vec![7])].into(), now), [action()]);
            borrower.receive(BORROWER, LENDER, lender.next_list(0), &caps, now);
            borrower.receive(BORROWER, LENDER, late, &caps, now);
            assert_eq!(caps.borrowed.get(), 0);
        }
    }

    #[test]
    fn without_contact_the_borrower_gives_up_before_the_lender_takes_back() {
        let (caps, now) = (FakeCaps::default(), Instant::now());
        let (lender, borrower) = with_loan(&caps, now);
        borrower.expire(&caps, now + LIST_TIMEOUT);
        assert_eq!((caps.borrowed.get(), lender.settle(&HashMap::new(), now + LIST_TIMEOUT).len()), (0, 0));
        assert_eq!(lender.settle(&HashMap::new(), now + ANSWER_TIMEOUT), [action()]);
    }

    #[test]
    fn the_loans_of_a_restarted_lender_end_with_its_first_list() {
        let (caps, now) = (FakeCaps::default(), Instant::now());
        let (_, borrower) = with_loan(&caps, now);
        borrower.receive(BORROWER, LENDER, LoanLedger::default().next_list(1000), &caps, now);
        assert_eq!(caps.borrowed.get(), 0);
    }
}
