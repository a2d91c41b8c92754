//! Small utilities that several layers of the node share. Depends on `protocol` only.
//! The client uses them too, so the crate also compiles for macOS and Windows.

#[cfg(target_os = "linux")]
pub mod allocations;
pub mod background;
pub mod backoff;
pub mod clock;
pub mod eviction;
pub mod fair_permits;
pub mod http1;
pub mod live;
#[cfg(target_os = "linux")]
pub mod mapped;
pub mod metrics;
pub mod stable_hash;
pub mod task;
pub mod test_hooks;
pub mod text;
pub mod thread_safe;
pub mod timer;
pub mod units;
