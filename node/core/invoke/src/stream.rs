//! Actions whose `body` is a stream.
//!
//! A caller that can pass a stream on attaches a [`Sink`] to its job, and is answered as soon as the action opens one.
//! The activation then continues like any whose caller has stopped waiting: it keeps its container and its throttle
//! permit until the stream ends, and leaves one record.
//!
//! - `channel`: the bounded queue between an activation and its reader.
//! - `relay`: reads a stream from the container into that queue, or else into `collect`, which makes it a plain result.
//! - `forward`: pulls a stream from a peer, with the messages in `calls`.
//! - `summary`: what the record and the metrics say about a stream.
//!
//! See decision 0034 for the rationale.

pub(crate) mod calls;
mod channel;
mod collect;
mod forward;
mod relay;
mod summary;

pub use self::channel::{Broken, Opened, Reader};
pub(crate) use self::{
    channel::{First, Opening, Sink, sink},
    relay::Relay,
    summary::{StreamMetrics, Summary},
};
