//! Actions whose `body` is a stream.
//!
//! A caller that can pass a stream on attaches a [`Sink`] to its job, and is answered as soon as the action opens one.
//! The activation then continues like any whose caller has stopped waiting: it keeps its container and its throttle
//! permit until the stream ends, and leaves one record.
//!
//! - `channel`: the bounded queue between an activation and its reader.
//! - `relay`: reads a stream from the container into that queue, or else into `collect`, which makes it a plain result.
//! - `forward`, `serve`: both ends of a stream between nodes; `calls` are their messages.
//! - `summary`: what the record and the metrics say about a stream.
//!
//! See decision 0034 for the rationale.

mod calls;
mod channel;
mod collect;
mod forward;
mod relay;
mod serve;
mod summary;

use self::channel::First;
pub(super) use self::{channel::Sink, relay::Relay, summary::Summary};
pub(crate) use self::{
    channel::{Opened, Reader},
    summary::StreamMetrics,
};
use super::{Invocation, InvocationError, Invoked, Invoker};
use crate::throttle::Permit;

/// What a caller that accepts a stream gets.
pub(crate) enum Answered {
    Whole(Invoked),
    Stream(Opened),
}

impl Invoker {
    /// Like [`Self::invoke_admitted`], but returns a streamed body as it is produced instead of collecting it. Dropping
    /// this future or the stream cancels the stream.
    pub(crate) async fn invoke_streaming(
        &self,
        invocation: Invocation,
        permit: Option<Permit>,
    ) -> Result<Answered, InvocationError> {
        let (sink, opening) = channel::sink();
        let invoke = std::pin::pin!(self.invoke_admitted_to(invocation, permit, Some(sink)));
        match opening.race(invoke).await {
            First::Outcome(outcome) => outcome.map(Answered::Whole),
            First::Stream(opened, _) => Ok(Answered::Stream(opened)),
        }
    }
}
