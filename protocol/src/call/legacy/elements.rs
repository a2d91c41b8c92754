//! The elements of a stored lineage, which are separated by dots. A reader skips those that it does not know.

use std::{str::FromStr, sync::Arc};

use crate::{
    call::{
        CallChain, FaasTrigger, MAX_WAITING_ACTIONS, Parentage, Sender, TraceOrigin,
        chain::{Holder, MAX_HOLDERS},
    },
    map::isolation::Isolation,
};

const HOLDS_KEY: &str = "ordered";
const SENDERS: [(Sender, &str); 3] =
    [(Sender::Member, "member"), (Sender::Outsider, "outsider"), (Sender::Restricted, "restricted")];
// The others are prefixes. A holder has none.
const DEPTH: &str = "depth";
const PARENT: &str = "parent";
const WAITING: &str = "waiting";
/// There is one for each waiting action.
const WAITING_ACTION: &str = "in";
const MAP_DEPTH: &str = "maps";
const WEB_CALL: &str = "web";
/// From feature level 8.
const CALLER: &str = "caller";
const TRIGGER: &str = "by";
/// The `tracestate` follows in hexadecimal.
const STATE: &str = "ts";

pub(super) fn of_chain(chain: &CallChain) -> impl Iterator<Item = String> {
    let Parentage { depth, parent, waiting, waiting_actions } = &chain.parentage;
    let counted = |prefix: &str, count: u16| (count > 0).then(|| format!("{prefix}{count}"));
    let holders = chain.holders.iter().map(|Holder { id, until_ms }| format!("{id}-{until_ms}"));
    holders
        .chain(chain.holds_key.then(|| HOLDS_KEY.to_owned()))
        .chain(counted(DEPTH, (*depth).into()))
        .chain(parent.map(|parent| format!("{PARENT}{parent}")))
        .chain(counted(WAITING, *waiting))
        .chain(waiting_actions.iter().map(|hash| format!("{WAITING_ACTION}{hash}")))
        .chain(counted(MAP_DEPTH, chain.map_depth.into()))
        .chain(chain.accepted_web_call.map(|id| format!("{WEB_CALL}{id}")))
        .chain(chain.called_by.map(|id| format!("{CALLER}{id}")))
        .chain(chain.isolation.map(|isolation| isolation.element().to_owned()))
        .chain(SENDERS.iter().find(|(sender, _)| Some(*sender) == chain.sender).map(|(_, name)| (*name).to_owned()))
}

pub(super) fn chain(text: &str) -> CallChain {
    let holder = |element: &str| {
        let (id, until_ms) = element.split_once('-')?;
        Some(Holder { id: id.parse().ok()?, until_ms: until_ms.parse().ok()? })
    };
    let isolation = |element: &str| Isolation::ALL.into_iter().find(|isolation| isolation.element() == element);
    let sender = |element: &str| SENDERS.into_iter().find(|(_, name)| *name == element).map(|(sender, _)| sender);
    CallChain {
        holders: text.split('.').filter_map(holder).take(MAX_HOLDERS).collect(),
        holds_key: text.split('.').any(|element| element == HOLDS_KEY),
        parentage: Parentage {
            depth: values(text, DEPTH).next().unwrap_or(0),
            parent: values(text, PARENT).next(),
            waiting: values(text, WAITING).next().unwrap_or(0),
            waiting_actions: values(text, WAITING_ACTION).take(MAX_WAITING_ACTIONS).collect(),
        },
        map_depth: values(text, MAP_DEPTH).next().unwrap_or(0),
        accepted_web_call: values(text, WEB_CALL).next(),
        called_by: values(text, CALLER).next(),
        isolation: text.split('.').find_map(isolation),
        sender: text.split('.').find_map(sender),
    }
}

pub(super) fn of_origin(origin: &TraceOrigin) -> impl Iterator<Item = String> {
    let trigger = (origin.trigger != FaasTrigger::Other).then(|| format!("{TRIGGER}{}", origin.trigger.as_str()));
    trigger.into_iter().chain(origin.state().map(|state| format!("{STATE}{}", hex::encode(state))))
}

pub(super) fn origin(text: &str) -> TraceOrigin {
    let element = |prefix: &str| text.split('.').find_map(|element| element.strip_prefix(prefix));
    let trigger = FaasTrigger::ALL.into_iter().find(|trigger| Some(trigger.as_str()) == element(TRIGGER));
    let state = element(STATE).and_then(|state| String::from_utf8(hex::decode(state).ok()?).ok());
    TraceOrigin { trigger: trigger.unwrap_or_default(), state: state.map(Arc::from) }
}

/// The values in the elements of `text` that begin with `prefix`.
fn values<T: FromStr>(text: &str, prefix: &str) -> impl Iterator<Item = T> {
    text.split('.').filter_map(move |element| element.strip_prefix(prefix)?.parse().ok())
}
