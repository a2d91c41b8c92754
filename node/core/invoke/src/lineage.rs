//! What work inherits from its cause, as a typed value.
//!
//! `AcceptedWork` is frozen, so its `transaction_id` holds all of it, as `ID[~whisp~CHAIN][\nTRACEPARENT]`. Steps,
//! retries, redrives and the nodes of every release pass that text on.

use std::borrow::Cow;

use protocol::{
    ActivationId,
    command::AcceptedWork,
    kv::watch,
    map::isolation::{CHAIN_SEPARATOR, ELEMENT_PREFIX, Isolation},
    trace::{self, TraceContext},
};

use crate::{
    call_chain::{CallChain, Sender},
    trace_origin::TraceOrigin,
};

const TIME_SEPARATOR: char = '@';
const INTERACTIVE_SUFFIX: &str = "-interactive";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineage<'a> {
    /// The transaction ID that users and logs see.
    pub id: &'a str,
    pub chain: CallChain,
    pub trace: Option<TraceContext>,
    /// Its elements follow those of the chain.
    pub origin: TraceOrigin,
}

impl<'a> Lineage<'a> {
    pub fn of(work: &'a AcceptedWork) -> Self {
        Self::decode(&work.transaction_id)
    }

    /// Skips the malformed parts of `text`, which a client may have written.
    pub fn decode(text: &'a str) -> Self {
        let (id, trace) = (trace::transaction_id(text), TraceContext::carried_by(text));
        match id.split_once(CHAIN_SEPARATOR) {
            Some((id, chain)) => {
                Self { id, chain: CallChain::decode(chain), trace, origin: TraceOrigin::decode(chain) }
            }
            None => Self { id, chain: CallChain::default(), trace, origin: TraceOrigin::default() },
        }
    }

    pub fn encode(&self) -> Cow<'a, str> {
        let mut text = Cow::Borrowed(self.id);
        let chain = (!self.chain.is_empty()).then(|| self.chain.encode());
        for (place, element) in chain.into_iter().chain(self.origin.elements()).enumerate() {
            text.to_mut().extend([if place == 0 { CHAIN_SEPARATOR } else { "." }, &element]);
        }
        match self.trace {
            Some(trace) => trace.appended_to(&text).into(),
            None => text,
        }
    }

    pub(crate) fn update(work: &mut AcceptedWork, change: impl FnOnce(&mut Lineage<'_>)) {
        let mut lineage = Lineage::of(work);
        change(&mut lineage);
        work.transaction_id = lineage.encode().into_owned();
    }

    /// Whether `work` is a web call whose visitor got 202 while it was queued.
    pub(crate) fn is_accepted_web_call(work: &AcceptedWork) -> bool {
        // The search spares most calls the decoding.
        work.transaction_id.contains('~') && Lineage::of(work).chain.accepted_web_call == Some(work.activation_id)
    }

    /// Set if `work` is an item of a map that runs again alone, or a step of one.
    pub(crate) fn isolation(work: &AcceptedWork) -> Option<Isolation> {
        // The searches spare most calls the decoding.
        let may_have_one = work.transaction_id.contains('~') && work.transaction_id.contains(ELEMENT_PREFIX);
        may_have_one.then(|| Lineage::of(work).chain.isolation)?
    }

    /// Who chose the input of `work`, or of the flow that it is a step of.
    pub(crate) fn sender(work: &AcceptedWork) -> Sender {
        // The search spares most calls the decoding.
        work.transaction_id.contains('~').then(|| Lineage::of(work).chain.sender).flatten().unwrap_or(Sender::Member)
    }

    pub fn with_chain(self, chain: CallChain) -> Self {
        Self { chain, ..self }
    }

    pub fn with_trace(self, trace: TraceContext) -> Self {
        Self { trace: Some(trace), ..self }
    }

    pub fn with_origin(self, origin: TraceOrigin) -> Self {
        Self { origin, ..self }
    }

    /// The lineage of work whose span is a child of the activation `parent`.
    pub(crate) fn below(self, parent: ActivationId) -> Self {
        Self { trace: self.trace.map(|trace| trace.inside(parent)), ..self }
    }

    /// The lineage of the requests that the work sends while it runs, as `activation`, until `deadline_ms` at most.
    /// The action gets its trace separately.
    pub(crate) fn inside(self, activation: ActivationId, deadline_ms: u64) -> Self {
        Self {
            id: self.id,
            chain: self.chain.inside(activation, deadline_ms),
            trace: None,
            origin: TraceOrigin::default(),
        }
    }

    /// The number of watched state changes that have led to the work.
    pub fn watch_depth(&self) -> u8 {
        watch::depth_of(self.id)
    }

    /// The time for which a task was planned, if it has a [`scheduled_id`].
    pub(crate) fn scheduled_time(&self) -> Option<&'a str> {
        Some(self.id.split_once(TIME_SEPARATOR)?.1)
    }

    /// Whether a task has an [`interactive_id`].
    pub(crate) fn is_interactive(&self) -> bool {
        self.id.ends_with(INTERACTIVE_SUFFIX)
    }
}

/// The transaction ID of a task whose client follows its output.
pub(crate) fn interactive_id(task: ActivationId) -> String {
    format!("{task}{INTERACTIVE_SUFFIX}")
}

/// The transaction ID of a schedule's run.
pub(crate) fn scheduled_id(task: ActivationId, time: &str) -> String {
    format!("{task}{TIME_SEPARATOR}{time}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHAIN: &str =
        "~whisp~0123456789abcdef0123456789abcdef-7.ordered.depth2.maps1.web0123456789abcdef0123456789abcdef";
    const TRACE: &str = "\n00-00000000000000000000000000000005-0000000000000006-01";

    #[test]
    fn a_node_reads_the_isolation_that_the_shard_adds() {
        for (id, map_depth) in [("alone", 0), ("id~whisp~maps2", 2)] {
            let mut work = AcceptedWork { transaction_id: id.to_owned(), ..crate::job::fixtures::work() };
            assert_eq!(Lineage::isolation(&work), None);
            for isolation in Isolation::ALL {
                work.transaction_id = id.to_owned();
                isolation.append_to(&mut work.transaction_id);
                assert_eq!(Lineage::isolation(&work), Some(isolation));
                assert_eq!(Lineage::of(&work).chain.map_depth, map_depth);
                assert_eq!(Lineage::of(&work).encode(), work.transaction_id);
            }
        }
    }

    #[test]
    fn the_encoding_is_frozen() {
        for (chain, trace) in [("", ""), (CHAIN, ""), ("", TRACE), (CHAIN, TRACE)] {
            let text = ["id", chain, trace].concat();
            let lineage = Lineage::decode(&text);
            assert_eq!((lineage.id, lineage.encode().as_ref()), ("id", text.as_str()));
        }
        for (text, sender) in [("id~whisp~outsider", Sender::Outsider), ("id~whisp~restricted", Sender::Restricted)] {
            let lineage = Lineage::decode(text);
            assert_eq!((lineage.chain.sender, lineage.encode().as_ref()), (Some(sender), text));
        }
        let text = "id~whisp~depth2.parent18446744073709551615.waiting2.in7.in4294967295";
        assert_eq!(Lineage::decode(text).encode(), text);
        let text = ["state_depth_3_a@noon", CHAIN, TRACE].concat();
        let lineage = Lineage::decode(&text);
        assert_eq!((lineage.watch_depth(), lineage.scheduled_time()), (3, Some("noon")));
        assert_eq!((lineage.chain.holds_key, lineage.chain.parentage.depth, lineage.chain.map_depth), (true, 2, 1));
        assert_eq!(lineage.trace, Some(TraceContext { trace: 5, span: 6, sampled: true }));
    }
}
