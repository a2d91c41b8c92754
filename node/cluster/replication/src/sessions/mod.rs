//! A session is one incarnation of a node. Its expiry is the cluster's only decision that the node is gone.
//!
//! [`lifecycle`] opens this process's session; [`recovery`] fences ended sessions and reassigns their work, and
//! `backoff` hands it retries when they are due. `delivery` tells sessions which work they own, and `unreachable`
//! ends those that it cannot tell. `takers` chooses owners, and `reclaim` takes unstarted work from unreliable ones.

mod backoff;
mod delivery;
pub mod lifecycle;
mod reclaim;
pub mod recovery;
mod takers;
mod unreachable;
