//! A cluster in simulation that places activations by [`node::invoke::placement`], and schedulers to compare it with.
//!
//! Real are the rules, and the decisions of each node about its containers; simulated are processors, messages, callers
//! and time.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`cluster`] | calls, messages between nodes, gossip |
//! | `schedulers` | who decides where an activation runs |
//! | `host` | a node: its containers and what runs in them |
//! | `processor` | the cores of a node |
//! | `work` | which actions there are, how often each is called, how long it runs |
//! | [`report`] | how it went |
//! | `random` | random numbers by seed |

pub mod cluster;
mod host;
mod processor;
mod random;
pub mod report;
mod schedulers;
mod work;

pub use cluster::{Run, simulate};
pub use host::CORES;
pub use report::Report;
pub use schedulers::Scheduler;
