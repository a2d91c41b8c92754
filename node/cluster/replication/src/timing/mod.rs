//! Chooses the Raft timers of this node, and measures the latencies that they must tolerate. Decision 0024 has the reasons.
//!
//! | module | job |
//! | --- | --- |
//! | `startup` | choosing the timers from the configuration, the data directory or the cluster |
//! | `monitor` | probing peers, and confirming a change of timers once all voters run it |
//! | `report` | timers, latencies and warnings for the operator |

mod monitor;
mod report;
pub(crate) mod startup;

pub use whisp_admin_api::{TimerReport, TimersMs};

pub use self::startup::{Configured, choose};
pub use crate::raft::timers::NodeTimers;
