//! Runs functions. The crate of apps shares its `Scheduler` and `Context`, and is called back through [`app_host`].
//!
//! A call passes four types, each of which holds only those after it: [`Invoker`], `Backlog`, `Scheduler` and `Context`.
//! A feature keeps its state in a type of its own, which the layers that use it hold.
//!
//! A module uses only those in earlier rows. The test in `layering.rs` checks the code against this table.
//!
//! | module | job |
//! | --- | --- |
//! | [`config`] | the settings that this crate reads |
//! | `error` | why an invocation is refused |
//! | `media_type` | the media types of bodies |
//! | `large_payloads` | the budgets for large payloads |
//! | [`responder`] | what the visitor of a web action gets |
//! | [`traces`] | the spans of requests and activations, and their export |
//! | `grants` | the tokens with which containers reach their state |
//! | `throttle` | the limits on a namespace's invocations |
//! | `stream` | streamed bodies of actions |
//! | `built` | what a built version offers to its containers |
//! | `api_key` | an app's API key, which selects its pool |
//! | `job` | one activation as the layers pass it on |
//! | [`task_spec`] | what a task is asked to run |
//! | [`app_host`] | what the layers need from apps |
//! | `flow` | the next step of a sequence or composition |
//! | `context` | what all layers share: shutdown, memory and disk budgets, records, usage and traces |
//! | `open_streams` | the count of each app's WebSockets and event streams |
//! | `shortage` | why work gets no container |
//! | `forwarding` | choosing a peer, and forwarding work to it |
//! | `scheduler` | the wait in an action's queue |
//! | `run` | running an activation on a container |
//! | `start` | whether work still runs, and as what |
//! | `backlog` | accepted work: the session, claims, dispatch and commits in doubt |
//! | `maps` | running an action for each of many items |
//! | `invoker` | the entry points: calls, flows, fires, feeds, redrives, cancellation and calls from peers |
//! | `build_history` | the outcomes and output of recent builds |

// The path of a call nests more futures than the default allows when their layout is computed.
#![recursion_limit = "256"]

pub mod api_key;
pub mod app_host;
mod backlog;
pub mod build_history;
pub mod built;
pub mod config;
pub mod context;
mod error;
mod flow;
pub mod forwarding;
pub mod grants;
mod invoker;
pub mod job;
pub mod large_payloads;
#[cfg(test)]
mod layering;
pub mod maps;
pub mod media_type;
pub mod open_streams;
pub mod responder;
mod run;
pub mod scheduler;
pub mod shortage;
mod start;
pub mod stream;
pub mod task_spec;
pub mod throttle;
pub mod traces;

use std::time::Duration;

pub use self::{
    config::InvokeConfig,
    context::MemberAnswer,
    error::InvocationError,
    invoker::{
        ActionRestarts, CallCountReader, CallSource, Cancellation, DelayQuota, DelayedCalls, FeedHost, FireError,
        Firing, Invoker, MinWarmHealth, NodeDemand, NodePurges, ObsoleteContainers, Prefetcher, RedriveError,
        Restarted, RuleOutcome, Setup, UnansweredRequests, UnfinishedCalls, has_active_rule, load_check,
        parameters_json,
    },
    job::{Answered, Invocation, Invoked},
    start::NOT_INVOCABLE,
};

/// Delay between retries and polls, for example when the node is full.
pub const FULL_PAUSE: Duration = Duration::from_millis(100);
