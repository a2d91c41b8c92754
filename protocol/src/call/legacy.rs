//! The bytes of a call at feature level 7, whose frozen fields hold more than their original names said.
//!
//! | Property | Stored and sent as |
//! | --- | --- |
//! | [`Lineage`] | The transaction ID, as `ID[~whisp~ELEMENT.ELEMENT…][\nTRACEPARENT]` |
//! | The depth of a change, and [`TaskStart`] | The form of that ID: `state_depth_DEPTH_…`, `…@TIME` or `…-interactive` |
//! | [`Principal`] | The uuid of a key, or `namespace:GENERATION`. No uuid has a colon |
//! | [`Version`] | A revision, with the top bit set if it is pinned. It is 0, which no write has, if it is unresolved |
//! | [`Setter`] | The white space before a member's value |

mod elements;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{CallChain, Lineage, Principal, Setter, TaskStart, TraceOrigin, Version};
use crate::{
    ActivationId, Revision, TransactionId, kv::watch::MAX_DEPTH, map::isolation::Isolation, trace::TraceContext,
};

const CHAIN_SEPARATOR: &str = "~whisp~";
/// An ID that ends with this could form a separator. Like one that contains a separator, it is stored with
/// [`ESCAPED_TILDE`] for each `~`.
const SEPARATOR_START: &str = "~whisp";
/// No ID contains it, because IDs are ASCII.
const ESCAPED_TILDE: &str = "\u{223c}";
/// No ID contains a line feed.
const TRACE_SEPARATOR: char = '\n';
const DEPTH_PREFIX: &str = "state_depth_";
const TIME_SEPARATOR: char = '@';
const INTERACTIVE_SUFFIX: &str = "-interactive";
const NAMESPACE_PREFIX: &str = "namespace:";

/// A [`Lineage`] without its trace, as an envelope holds it. `apply` copies it, so it keeps the text that it was given.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoredLineage(String);

impl StoredLineage {
    pub fn new(lineage: &Lineage) -> Self {
        let id: &str = &lineage.id().0;
        let is_ambiguous = id.contains(CHAIN_SEPARATOR) || id.ends_with(SEPARATOR_START);
        let mut text = if is_ambiguous { id.replace('~', ESCAPED_TILDE) } else { id.to_owned() };
        append(&mut text, elements::of_chain(&lineage.chain).chain(elements::of_origin(&lineage.origin)));
        Self(text)
    }

    pub fn with_trace(&self, trace: Option<TraceContext>) -> Lineage {
        decode(&self.0, trace)
    }

    pub fn isolate(&mut self, isolation: Isolation) {
        let separator = if self.0.contains(CHAIN_SEPARATOR) { "." } else { CHAIN_SEPARATOR };
        self.0.extend([separator, isolation.element()]);
    }
}

/// The value of `__OW_TRANSACTION_ID`, which OpenWhisk's client returns as `X-Request-ID`.
pub fn request_id<'a>(id: &'a TransactionId, chain: &CallChain) -> Cow<'a, str> {
    let mut text = Cow::Borrowed(&*id.0);
    if !chain.is_empty() {
        append(text.to_mut(), elements::of_chain(chain));
    }
    text
}

/// The ID and the chain in an `X-Request-ID`. Any text that [`request_id`] cannot have made is an ID as a whole.
pub fn split_request_id(text: &str) -> (&str, Option<CallChain>) {
    let split = text.rsplit_once(CHAIN_SEPARATOR).and_then(|(id, rest)| {
        let chain = elements::chain(rest);
        (!chain.is_empty() && elements::of_chain(&chain).eq(rest.split('.'))).then_some((id, Some(chain)))
    });
    split.unwrap_or((text, None))
}

fn append(text: &mut String, elements: impl Iterator<Item = String>) {
    for (place, element) in elements.enumerate() {
        text.extend([if place == 0 { CHAIN_SEPARATOR } else { "." }, &element]);
    }
}

/// Skips malformed elements.
fn decode(text: &str, trace: Option<TraceContext>) -> Lineage {
    let (id, chain, origin) = match text.split_once(CHAIN_SEPARATOR) {
        Some((id, rest)) => (id, elements::chain(rest), elements::origin(rest)),
        None => (text, CallChain::default(), TraceOrigin::default()),
    };
    let mut lineage = if id.is_ascii() { Lineage::from(id) } else { Lineage::from(&*id.replace(ESCAPED_TILDE, "~")) };
    (lineage.chain, lineage.origin, lineage.trace) = (chain, origin, trace);
    lineage
}

impl Serialize for Lineage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let StoredLineage(text) = StoredLineage::new(self);
        match self.trace {
            Some(trace) => serializer.serialize_str(&format!("{text}{TRACE_SEPARATOR}{trace}")),
            None => serializer.serialize_str(&text),
        }
    }
}

impl<'de> Deserialize<'de> for Lineage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Ok(match text.split_once(TRACE_SEPARATOR) {
            Some((text, trace)) => decode(text, TraceContext::parse(trace)),
            None => decode(&text, None),
        })
    }
}

pub(super) fn id_of_change(depth: u8, random: u128) -> TransactionId {
    TransactionId(format!("{DEPTH_PREFIX}{depth}_{random:032x}").into())
}

pub(super) fn id_of_task(task: ActivationId, start: &TaskStart) -> TransactionId {
    let id = match start {
        TaskStart::Interactive => format!("{task}{INTERACTIVE_SUFFIX}"),
        TaskStart::Scheduled(time) => format!("{task}{TIME_SEPARATOR}{time}"),
        TaskStart::Other => task.to_string(),
    };
    TransactionId(id.into())
}

/// What [`id_of_change`] and [`id_of_task`] have put into `id`.
pub(super) fn facts_of(id: &str) -> (u8, TaskStart) {
    let depth: Option<u8> = id.strip_prefix(DEPTH_PREFIX).and_then(|rest| rest.split_once('_')?.0.parse().ok());
    let start = match id.split_once(TIME_SEPARATOR) {
        Some((_, time)) => TaskStart::Scheduled(time.into()),
        None if id.ends_with(INTERACTIVE_SUFFIX) => TaskStart::Interactive,
        None => TaskStart::Other,
    };
    (depth.unwrap_or(0).min(MAX_DEPTH), start)
}

impl Serialize for Principal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Key(uuid) => serializer.serialize_str(uuid),
            Self::Namespace { generation } => serializer.serialize_str(&format!("{NAMESPACE_PREFIX}{generation}")),
        }
    }
}

impl<'de> Deserialize<'de> for Principal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        // Only the text that `serialize` writes is read, so that `apply` copies every value unchanged.
        let exactly = |number: &str| number.parse::<u64>().ok().filter(|parsed| parsed.to_string() == number);
        let generation = text.strip_prefix(NAMESPACE_PREFIX).and_then(exactly);
        Ok(generation.map_or(Self::Key(text), |generation| Self::Namespace { generation }))
    }
}

pub(super) mod version {
    use super::{Deserialize, Deserializer, Revision, Serializer, Version};

    /// No log index reaches this bit.
    const PINNED: u64 = 1 << 63;

    pub fn serialize<S: Serializer>(version: &Version, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(match *version {
            Version::Routed(revision) => revision.0,
            Version::Pinned(revision) => revision.0 | PINNED,
            Version::Unresolved => 0,
        })
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Version, D::Error> {
        Ok(match u64::deserialize(deserializer)? {
            0 => Version::Unresolved,
            number if number & PINNED != 0 => Version::Pinned(Revision(number & !PINNED)),
            number => Version::Routed(Revision(number)),
        })
    }
}

pub(super) fn mark_of(setter: Setter) -> &'static str {
    match setter {
        Setter::Parameter => "",
        Setter::ForeignBinding => "\r",
        Setter::RepeatingCaller => "\t",
        Setter::Caller => " ",
    }
}

/// The setter of the value that follows `text`.
pub(super) fn setter_after(text: &str) -> Setter {
    match text.as_bytes() {
        [.., b':'] => Setter::Parameter,
        [.., b':', b'\r'] => Setter::ForeignBinding,
        [.., b':', b'\t'] => Setter::RepeatingCaller,
        _ => Setter::Caller,
    }
}
