//! Small utilities that several layers of the node share. Depends on `protocol` only.
//! The client uses them too, so the crate also compiles for macOS and Windows.

#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod allocations;
#[doc(hidden)]
pub mod background;
#[doc(hidden)]
pub mod backoff;
pub mod clock;
#[doc(hidden)]
pub mod eviction;
#[doc(hidden)]
pub mod fair_permits;
pub mod http1;
#[doc(hidden)]
pub mod live;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod mapped;
pub mod metrics;
#[doc(hidden)]
pub mod stable_hash;
#[doc(hidden)]
pub mod task;
#[doc(hidden)]
pub mod test_hooks;
pub mod text;
#[doc(hidden)]
pub mod thread_safe;
#[doc(hidden)]
pub mod timer;
pub mod units;
