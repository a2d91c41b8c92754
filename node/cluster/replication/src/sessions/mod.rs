//! A session is one incarnation of a node. Its expiry is the cluster's only decision that the node is gone.
//!
//! The cluster cannot tell a dead node from one that is paused or cut off, so recovery must be safe even if the node
//! is still running. Accepted work therefore belongs to a session instead of a node. A process opens a session in
//! `meta` when it starts. The session ends when the process shuts down, when the node opens its next session, or when
//! a leader finds the node silent, stalled or unreachable. A process that outlives its session opens a new one.
//!
//! The work is stored in the shards, which cannot read `meta` while they apply an entry. The leader of each shard
//! therefore copies the decision into the shard's log as a *fence*. Applying the fence removes the owner from the
//! session's unstarted work, and records its started work as lost. The leader then assigns the unowned work to open
//! sessions and notifies them.
//!
//! # Invariants
//!
//! - A node has at most one open session. Its incarnations only increase, so an ended session never opens again.
//! - Only an ended session is fenced. From the fence onwards, the shard refuses to let that session, or an older one
//!   of its node, own new work, or start or finish any. The fence does not stop code that is already running.
//! - Accepted work has at most one owner, and a shard grants its start to at most one session. Taking unstarted work
//!   back increments its attempt number, which invalidates any `Start` that is still in flight.
//! - Started work is never reassigned, because its code may have run. A retry is a new activation. The items of maps
//!   have their own rules, which decision 0055 explains.
//! - Recovery derives its remaining work from the shard and `meta`, so any step may be repeated, and a new leader
//!   continues where the previous one stopped. An owner may therefore be notified of the same work twice.
//!
//! # Example
//!
//! A session owns the activations A and B. It has started A, and has sent `Start` for attempt 0 of B, when its node is
//! cut off. The session expires and the shard fences it: A is recorded as lost, and B moves to attempt 1 and is
//! assigned to another session. When the link returns, the shard rejects both the result of A and the delayed `Start`,
//! so A has one record and B runs once. Had the `Start` committed before the fence, B would be recorded as lost too.
//!
//! # Modules
//!
//! - [`lifecycle`] opens and closes this process's session.
//! - [`confirmation`] checks that it is still open when started work reaches its code.
//! - [`recovery`] fences ended sessions and assigns unowned work.
//! - `backoff` wakes retries and delayed calls when they are due.
//! - `takers` chooses the owners, and `delivery` tells them which work they own.
//! - `reclaim` takes unstarted work from unreliable owners without ending their sessions.
//! - `unreachable` ends the session of a node that holds work and that the shard's leader cannot reach.

mod backoff;
pub mod confirmation;
mod delivery;
pub mod lifecycle;
mod reclaim;
pub mod recovery;
mod takers;
mod unreachable;
