//! Pay per use. Shards keep [totals](protocol::usage) per day, namespace and action.
//!
//! | module | job |
//! | --- | --- |
//! | `meter` | adds the activations whose records are not stored; `apply` counts the others |
//! | `request` | parses what a report covers |
//! | `report` | groups and prices the totals |
//! | `table` | renders a report as cells and as CSV |

mod meter;
mod report;
mod request;
mod table;

pub(crate) use self::meter::Meter;
pub use self::{
    report::{Report, Reports, UsageError},
    request::Request,
};
