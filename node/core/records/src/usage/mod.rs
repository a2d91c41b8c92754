//! Pay per use. Shards keep [totals](protocol::usage) per day, namespace and action.
//!
//! | module | job |
//! | --- | --- |
//! | `meter` | adds the activations whose records are not stored; `apply` counts the others |
//! | `calls` | counts every call for the statistics |
//! | `count_start` | leaves out the calls that ended before their shard began to count |
//! | `direct_calls` | sums the calls whose failure rate can open an incident |
//! | `failed_call` | says why such a call has failed |
//! | `node_series` | keeps those counts for this node's metrics |
//! | `pending` | leaves out the sums of namespaces that were purged |
//! | `batches` | numbers the batches of usage and counts, so that each is committed exactly once |
//! | `request` | parses what a report covers |
//! | `report` | groups and prices the totals |

mod batches;
mod calls;
mod count_start;
pub mod deleted_callees;
mod direct_calls;
mod failed_call;
mod meter;
mod node_series;
mod pending;
mod report;
mod request;
pub mod uncalled;

pub use self::{
    calls::CallMeter,
    direct_calls::CalledAction,
    failed_call::{EndedCall, FailedCall, FlowHistory},
    meter::Meter,
};
pub use self::{
    node_series::{FunctionSeries, NodeSeries, SeriesKey},
    report::{Reports, UsageError},
    request::Request,
};
