//! Ordering keys (P12). `feeds::chaos::ordering` tests them with real sources.

mod calls;
mod client;
mod durability;
mod pauses;
mod rates;
mod repair;
pub mod self_wait;
mod visibility;
