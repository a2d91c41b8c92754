//! Lends a node's share of an action's `instances` to a peer while the node lacks the memory to use it.
//!
//! The lender lowers its cap before the borrower raises its own, and the borrower returns only an instance that is not in use,
//! so the action stays within its cap. The [ledger](crate::context::LoanLedger) has the protocol.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use protocol::{
    FullyQualifiedName, NodeId,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_base::{background::loops::INSTANCE_LOANS, clock, task};
use whisp_containers::min_warm;
use whisp_entities::resolved::ResolvedAction;

use crate::context::{Caps, Context, Loan, LoanList};

/// The interval between two lists, which is also the timeout of each.
const INTERVAL: Duration = Duration::from_secs(1);
/// A borrower keeps a loan at least this long, which is time for the work to reach it and to wait out another action's turn.
const MIN_TERM: Duration = Duration::from_secs(6);
/// A borrower returns an instance of an action that it has not run for this long.
const UNUSED_AFTER: Duration = Duration::from_secs(10);

impl PeerCall for LoanList {
    const CALL: Call = Call::LOAN_LIST;
    /// The loans to the receiver that are over.
    type Answer = Vec<u64>;
}

/// Asks a full node for one instance of the action.
#[derive(Serialize, Deserialize)]
struct RequestLoan(FullyQualifiedName);

impl PeerCall for RequestLoan {
    const CALL: Call = Call::REQUEST_LOAN;
    type Answer = ();
}

impl Caps for Context {
    fn change(&self, action: &FullyQualifiedName, change: isize) {
        self.pools.change_cap(action, change);
    }

    fn try_return(&self, action: &FullyQualifiedName, held_for: Duration) -> bool {
        let unused_for = if self.is_draining() { Duration::ZERO } else { UNUSED_AFTER };
        held_for >= MIN_TERM && self.pools.withdraw_instance(action, unused_for)
    }
}

/// Answers the lists of the peers, and sends this node's own.
pub fn start(context: &Arc<Context>) {
    let served = Arc::clone(context);
    context.groups.peers().serve(&context.background, move |caller, list: LoanList| {
        let receive = |lender| served.loans.receive(served.groups.node(), lender, list, &*served, Instant::now());
        std::future::ready(caller.node.map(receive).unwrap_or_default())
    });
    let served = Arc::clone(context);
    context.groups.peers().serve(&context.background, move |caller, RequestLoan(name): RequestLoan| {
        serve_request(Arc::clone(&served), caller.node, name)
    });
    INSTANCE_LOANS.spawn(&context.background, Arc::clone(context), |context| async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            context.loans.expire(&*context, Instant::now());
            if !context.loans.lent().is_empty() {
                recall_lost_shares(&context).await;
                announce(&context).await;
            }
        }
    });
}

/// Work of `action` lacks memory here. Lends an instance, if a peer has the memory for it.
pub(super) async fn offer(context: &Context, action: &ResolvedAction) {
    if let Some(borrower) = context.hosts(action).borrower() {
        lend(context, action, borrower).await;
    }
}

/// Work of `action` lacks an instance here. No work is sent to a full peer, so that peer would never offer its own.
pub(super) async fn request(context: &Context, action: &ResolvedAction) {
    if context.is_draining() {
        return;
    }
    let call = RequestLoan(action.action.fqn());
    let calls = context.hosts(action).full_peers().into_iter();
    let calls: Vec<_> = calls.map(|node| context.groups.peers().call(node, &call, INTERVAL)).collect();
    // A loan arrives with its lender's list. Without one, the work asks again in a second.
    join_all(calls).await;
}

async fn serve_request(context: Arc<Context>, borrower: Option<NodeId>, name: FullyQualifiedName) {
    if let Some(borrower) = borrower
        && let Ok(Some(action)) = context.entities.action(&name, None).await
        && !context.hosts(&action).fits_beside(&context.pools.published_load())
    {
        // The task goes on if the request times out.
        let background = context.background.clone();
        task::spawn_on(&background, async move { lend(&context, &action, borrower).await });
    }
}

/// Lends one instance of `action`, if this node can spare one.
async fn lend(context: &Context, action: &ResolvedAction, borrower: NodeId) {
    if !context.loans.may_lend() {
        return;
    }
    let sending = context.loans.sending.lock().await;
    let name = action.action.fqn();
    let lent = context.loans.lent().iter().filter(|loan| loan.action == name).count();
    if lent < lendable(context, action) && context.pools.withdraw_instance(&name, Duration::ZERO) {
        tracing::debug!(action = %name, %borrower, "lending an instance for lack of memory");
        let loan = Loan { id: rand::random(), action: name, borrower, is_recalled: false };
        context.loans.lend(context.groups.node(), loan, Instant::now());
        drop(sending);
        announce(context).await;
    }
}

/// The part of this node's share that it does not need for `min-warm`.
fn lendable(context: &Context, action: &ResolvedAction) -> usize {
    let hosts = context.hosts(action);
    let warm = hosts.warm_share(min_warm::of(&action.action).unwrap_or(0));
    hosts.allotted_share().unwrap_or(0).saturating_sub(warm)
}

/// A share can shrink while it is lent: the cap is lowered, the action is deleted, or the nodes change.
async fn recall_lost_shares(context: &Context) {
    let mut counts: HashMap<FullyQualifiedName, usize> = HashMap::new();
    for loan in context.loans.lent().into_iter().filter(|loan| !loan.is_recalled) {
        // An action that cannot be read is checked again in the next round.
        let Ok(action) = context.entities.action(&loan.action, None).await else { continue };
        let count = counts.entry(loan.action).or_default();
        *count += 1;
        if *count > action.map_or(0, |action| lendable(context, &action)) {
            context.loans.recall(loan.id);
        }
    }
}

/// Sends this node's list to all peers, and again if their answers have changed it.
async fn announce(context: &Context) {
    let _sending = context.loans.sending.lock().await;
    loop {
        let (list, live) = (context.loans.next_list(clock::unix_ms()), context.members.live());
        let (peers, list) = (context.groups.peers(), &list);
        let ask = |node: NodeId| async move { Some((node, peers.call(node, list, INTERVAL).await.ok()?)) };
        let calls: Vec<_> = live.iter().map(|peer| ask(peer.node)).collect();
        let answers: HashMap<NodeId, Vec<u64>> = join_all(calls).await.into_iter().flatten().collect();
        let returned = context.loans.settle(&answers, Instant::now());
        if returned.is_empty() {
            return;
        }
        returned.iter().for_each(|action| context.pools.change_cap(action, 1));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::LoanList>();
        whisp_testkit::frozen::assert_call::<super::RequestLoan>();
    }
}
