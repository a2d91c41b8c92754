//! A session is one incarnation of a node. Its expiry is the cluster's only decision that the node is gone.
//!
//! [`lifecycle`] opens this process's session; [`recovery`] fences ended sessions and reassigns their work.

pub mod lifecycle;
pub mod recovery;
