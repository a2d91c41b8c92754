//! Wakes the callers that wait for an activation when a local replica applies its end.

use std::collections::HashMap;

use parking_lot::Mutex;
use protocol::ActivationId;
use raft_store::ShardChange;
use tokio::sync::watch;

use super::Groups;

/// Has an entry only while somebody waits.
#[derive(Default)]
pub(crate) struct EndSignals(Mutex<HashMap<ActivationId, watch::Sender<()>>>);

/// One caller's subscription. It gets no signal on a node without the shard, or for a flow that is lost with its node.
pub struct EndSignal<'a> {
    signals: &'a EndSignals,
    id: ActivationId,
    /// `None` only while it is being dropped.
    receiver: Option<watch::Receiver<()>>,
}

impl EndSignals {
    pub fn applied(&self, changes: &[ShardChange]) {
        let senders = self.0.lock();
        for change in changes {
            if let ShardChange::Finished(id) = change
                && let Some(sender) = senders.get(id)
            {
                sender.send_replace(());
            }
        }
    }

    fn subscribe(&self, id: ActivationId) -> EndSignal<'_> {
        EndSignal { signals: self, id, receiver: Some(self.0.lock().entry(id).or_default().subscribe()) }
    }
}

impl<'a> EndSignal<'a> {
    /// Subscribe before reading the outcome, so that an end in between is not missed.
    pub fn subscribe(groups: &'a Groups, id: ActivationId) -> Self {
        groups.notifications().ends.subscribe(id)
    }

    /// Completes once for the activation's end. Cancel safe.
    pub async fn received(&mut self) {
        if let Some(receiver) = &mut self.receiver {
            // The sender lives as long as any receiver.
            let _ = receiver.changed().await;
        }
    }
}

impl Drop for EndSignal<'_> {
    fn drop(&mut self) {
        let mut senders = self.signals.0.lock();
        self.receiver = None;
        if senders.get(&self.id).is_some_and(watch::Sender::is_closed) {
            senders.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_the_callers_of_an_ended_activation_wake_and_none_leaves_an_entry() {
        let signals = EndSignals::default();
        let [ended, running] = [1, 2].map(|byte| ActivationId::from_bytes([byte; 16]));
        let callers = [ended, ended, running].map(|id| signals.subscribe(id));
        drop(signals.subscribe(ended));
        signals.applied(&[ShardChange::Finished(ended), ShardChange::TakenBack(running)]);
        assert_eq!(callers.map(|mut caller| caller.received().now_or_never().is_some()), [true, true, false]);
        assert!(signals.0.lock().is_empty());
    }
}
