//! Keeps this node's read lease of `meta`. `leases/mod.rs` has the rules, and `raft/reads.rs` applies them to a replica.

mod renewal;

pub use renewal::run as keep_lease;
