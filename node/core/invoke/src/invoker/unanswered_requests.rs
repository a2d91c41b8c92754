//! The web requests whose action has started, but whose visitor did not get its response, as with 202 after a minute.
//!
//! The visitor has only the request's ID, and no record has that ID before the call ends. The node that answered
//! therefore remembers the activation. It keeps that in memory, because the record of a slow call takes over later.

use std::{collections::VecDeque, future::ready, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{
    ActivationId, EntityName,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};

use super::Invoker;
use crate::context::Context;

/// A node remembers this many requests, and then forgets the oldest.
const MAX_REQUESTS: usize = 10_000;
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks a node for the newest activation of a request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FindUnansweredRequest {
    namespace: EntityName,
    request_id: String,
}

impl PeerCall for FindUnansweredRequest {
    const CALL: Call = Call::FIND_UNANSWERED_REQUEST;
    type Answer = Option<ActivationId>;
}

#[derive(Clone, Default)]
struct Table(Arc<Mutex<VecDeque<(FindUnansweredRequest, ActivationId)>>>);

impl Table {
    fn add(&self, request: FindUnansweredRequest, id: ActivationId) {
        let mut entries = self.0.lock();
        if entries.len() == MAX_REQUESTS {
            entries.pop_front();
        }
        entries.push_back((request, id));
    }

    fn find(&self, request: &FindUnansweredRequest) -> Option<ActivationId> {
        self.0.lock().iter().rev().find(|(known, _)| known == request).map(|(_, id)| *id)
    }
}

/// Leads from the ID of such a request to its activation, on any node.
pub struct UnansweredRequests {
    context: Arc<Context>,
    table: Table,
}

impl UnansweredRequests {
    /// Also answers the other nodes.
    pub fn start(invoker: &Invoker) -> Self {
        let (context, table) = (Arc::clone(&invoker.0.context), Table::default());
        let served: Table = table.clone();
        context.groups.peers().serve(&context.background, move |_, request| ready(served.find(&request)));
        Self { context, table }
    }

    pub fn note(&self, namespace: &EntityName, request_id: &str, id: ActivationId) {
        self.table.add(FindUnansweredRequest { namespace: namespace.clone(), request_id: request_id.to_owned() }, id);
    }

    /// The newest activation that a reachable node knows for `request_id`.
    pub async fn find(&self, namespace: &EntityName, request_id: &str) -> Option<ActivationId> {
        let request = FindUnansweredRequest { namespace: namespace.clone(), request_id: request_id.to_owned() };
        let here = |request: FindUnansweredRequest| ready(self.table.find(&request));
        let members = self.context.ask_members(PEER_TIMEOUT, |_| request.clone(), here).await.ok()?;
        members.into_iter().filter_map(|member| member.answer.ok().flatten()).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<FindUnansweredRequest>();
    }

    fn request(namespace: &str, number: usize) -> FindUnansweredRequest {
        FindUnansweredRequest { namespace: EntityName::new(namespace).unwrap(), request_id: number.to_string() }
    }

    #[test]
    fn the_newest_requests_are_found_in_their_own_namespace() {
        let (table, id) = (Table::default(), ActivationId::new(1));
        (0..=MAX_REQUESTS).for_each(|number| table.add(request("shop", number), id));
        let found = [request("shop", 0), request("shop", 1), request("other", 1)].map(|request| table.find(&request));
        assert_eq!(found, [None, Some(id), None]);
    }
}
