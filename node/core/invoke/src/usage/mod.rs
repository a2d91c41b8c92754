//! Pay per use. Shards keep [totals](protocol::usage) per day, namespace and action.
//!
//! | module | job |
//! | --- | --- |
//! | `meter` | adds the activations whose records are not stored; `apply` counts the others |
//! | `request` | parses what a report covers |
//! | `report` | groups and prices the totals |

mod meter;
mod report;
mod request;

pub(crate) use self::meter::Meter;
pub use self::{
    report::{Reports, UsageError},
    request::Request,
};
