//! Small utilities that several layers of the node share. Depends on `protocol` only.

pub mod clock;
pub mod http1;
#[doc(hidden)]
pub mod mapped;
pub mod metrics;
#[doc(hidden)]
pub mod task;
pub mod units;
