//! Access to the wall clock and the boot clock.

#[cfg(target_os = "linux")]
use std::time::Duration;
use std::time::{SystemTime, UNIX_EPOCH};

#[cfg(target_os = "linux")]
use rustix::time::{ClockId, clock_gettime};

/// The wall-clock time, for display.
#[allow(clippy::disallowed_methods, reason = "all wall-clock reads go through this module")]
pub fn now() -> SystemTime {
    SystemTime::now()
}

/// Milliseconds since the epoch. A clock before the epoch reads 0.
#[expect(clippy::disallowed_methods, reason = "all wall-clock reads go through this module")]
pub fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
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
