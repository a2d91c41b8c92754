//! Runs actions, in four layers. Each holds only the layers below it.
//!
//! | Type | Owns |
//! | --- | --- |
//! | [`Invoker`] | The entry points: calls, flows, fires, feeds, redrives, cancellation and calls from peers |
//! | `Backlog` | Accepted work: the session, claims, queues, dispatch and commits in doubt |
//! | `Scheduler`, `Forwarder` | The wait in an action's queue, the choice of a peer, and forwarding |
//! | `Context` | What all of them share: shutdown, memory and disk budgets, records, usage and traces |
//!
//! Before any work starts, `start` decides whether it runs and as what. `run` then runs it on a container, and `flow`
//! finds the next step of a sequence or composition. `apps` connects HTTP requests to the containers of apps, and
//! `sites` holds their static files.

// The path of a call nests more futures than the default allows when their layout is computed.
#![recursion_limit = "256"]

pub mod activations;
#[doc(hidden)]
pub mod apps;
mod backlog;
#[doc(hidden)]
pub mod build_history;
mod built;
#[doc(hidden)]
pub mod call_chain;
mod compat;
pub mod config;
mod context;
mod error;
mod flow;
mod forwarding;
#[doc(hidden)]
pub mod grants;
mod invoker;
mod job;
#[doc(hidden)]
pub mod large_payloads;
#[doc(hidden)]
pub mod lineage;
#[doc(hidden)]
pub mod logs;
#[doc(hidden)]
pub mod maps;
#[doc(hidden)]
pub mod media_type;
mod run;
#[doc(hidden)]
pub mod schedule_runs;
mod scheduler;
#[doc(hidden)]
pub mod shortage;
#[doc(hidden)]
pub mod sites;
mod start;
#[doc(hidden)]
pub mod stream;
#[doc(hidden)]
pub mod tasks;
pub mod telemetry;
#[doc(hidden)]
pub mod throttle;
#[doc(hidden)]
pub mod usage;
#[doc(hidden)]
pub mod web;
#[doc(hidden)]
pub mod workers;

use std::time::Duration;

pub use self::{
    compat::InvokeError,
    config::InvokeConfig,
    invoker::{Invoker, Parts, Remote},
    job::{Invocation, Invoked},
};
#[doc(hidden)]
pub use self::{
    context::MemberAnswer,
    error::InvocationError,
    invoker::{
        Cancellation, FeedHost, FireError, Firing, NodeDemand, ObsoleteContainers, Prefetcher, RedriveError,
        RuleOutcome, Setup, has_active_rule, load_check, parameters_json,
    },
};

/// Delay between retries and polls, for example when the node is full.
const FULL_PAUSE: Duration = Duration::from_millis(100);
