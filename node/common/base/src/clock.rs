//! Access to the wall clock and the boot clock.
//!
//! A member of a cluster anchors the time to its boot clock. While the system's clock is far from that anchor, as it is
//! from the moment of a jump, [`now`] and [`unix_ms`] follow the anchor. Their callers thus need no check of their own.

#[cfg(target_os = "linux")]
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[cfg(target_os = "linux")]
use rustix::time::{ClockId, clock_gettime};

/// Two clocks agree if they are at most this far apart.
#[doc(hidden)]
pub const MAX_OFFSET_MS: u64 = 5000;

/// When the machine booted, in milliseconds since the epoch, or 0 if the system's clock applies unchecked.
#[cfg(target_os = "linux")]
static ANCHOR_MS: AtomicU64 = AtomicU64::new(0);

/// The wall-clock time.
pub fn now() -> SystemTime {
    let system = system_now();
    correction(system).unwrap_or(system)
}

/// Milliseconds since the epoch. A clock before the epoch reads 0.
pub fn unix_ms() -> u64 {
    since_epoch_ms(now())
}

/// The system's clock even if it is wrong, for comparisons with the times of files and for containers' deadlines.
#[doc(hidden)]
#[allow(clippy::disallowed_methods, reason = "all wall-clock reads go through this module")]
pub fn system_now() -> SystemTime {
    SystemTime::now()
}

/// [`system_now`] in milliseconds since the epoch.
#[doc(hidden)]
pub fn system_ms() -> u64 {
    since_epoch_ms(system_now())
}

/// Whether [`now`] overrides the system's clock.
#[doc(hidden)]
pub fn is_corrected() -> bool {
    correction(system_now()).is_some()
}

/// Sets when the machine booted, in milliseconds since the epoch. With `None`, the system's clock applies unchecked.
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub fn set_anchor(booted_ms: Option<u64>) {
    ANCHOR_MS.store(booted_ms.unwrap_or(0), Ordering::Relaxed);
}

fn correction(system: SystemTime) -> Option<SystemTime> {
    let anchored_ms = anchored_ms()?;
    let is_off = anchored_ms.abs_diff(since_epoch_ms(system)) > MAX_OFFSET_MS;
    is_off.then(|| UNIX_EPOCH + Duration::from_millis(anchored_ms))
}

#[cfg(target_os = "linux")]
fn anchored_ms() -> Option<u64> {
    let booted_ms = ANCHOR_MS.load(Ordering::Relaxed);
    (booted_ms > 0).then(|| booted_ms + boot_now().as_millis() as u64)
}

#[cfg(not(target_os = "linux"))]
fn anchored_ms() -> Option<u64> {
    None
}

fn since_epoch_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Time since boot including suspend, which `Instant` excludes. Used for leases, which must also expire while the
/// machine is suspended.
#[cfg(target_os = "linux")]
pub fn boot_now() -> Duration {
    let now = clock_gettime(ClockId::Boottime);
    // Counted from the start of the machine, so never negative.
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_boot_clock_goes_on() {
        let before = boot_now();
        std::thread::sleep(Duration::from_millis(2));
        let passed = boot_now() - before;
        assert!(passed >= Duration::from_millis(2), "{passed:?}");
        assert!(before > Duration::ZERO);
    }
}
