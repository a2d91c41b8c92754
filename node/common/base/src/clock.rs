//! Access to the wall clock and the boot clock.
//!
//! A member of a cluster anchors the time to its boot clock. While the system's clock is far from that anchor, as it is
//! from the moment of a jump, [`now`] and [`unix_ms`] follow the anchor. Their callers thus need no check of their own.
//!
//! While the cluster's clocks are disputed, the anchor is the earliest of them, so nothing becomes due early. A new expiry
//! time must count from [`latest_ms`] instead, so that it has not passed if the earliest clock turns out to be wrong.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[cfg(target_os = "linux")]
use rustix::time::{ClockId, clock_gettime};

/// Two clocks agree if they are at most this far apart.
pub const MAX_OFFSET_MS: u64 = 5000;

/// An anchor says when the machine booted, in milliseconds since the epoch, unless it has this value.
const UNSET: i64 = i64::MIN;
/// Unset if the system's clock applies unchecked.
static ANCHOR_MS: AtomicI64 = AtomicI64::new(UNSET);
/// The anchor by the latest clock. Set only during a dispute.
static LATEST_ANCHOR_MS: AtomicI64 = AtomicI64::new(UNSET);
static AWAITS_COMPARISON: AtomicBool = AtomicBool::new(false);

/// The wall-clock time.
pub fn now() -> SystemTime {
    let system = system_now();
    correction(system).unwrap_or(system)
}

/// Milliseconds since the epoch. A clock before the epoch reads 0.
pub fn unix_ms() -> u64 {
    since_epoch_ms(now())
}

/// The time from which a new expiry time counts. It is [`unix_ms`] unless the clocks are disputed.
pub fn latest_ms() -> u64 {
    let (now_ms, spread_ms) = unix_ms_with_spread();
    now_ms + spread_ms
}

/// [`unix_ms`], and how far the latest clock is ahead of it.
pub fn unix_ms_with_spread() -> (u64, u64) {
    // A dispute may begin or end between these reads.
    let before = anchored_ms(&LATEST_ANCHOR_MS);
    let now_ms = unix_ms();
    let latest_ms = before.max(anchored_ms(&LATEST_ANCHOR_MS));
    (now_ms, latest_ms.map_or(0, |latest_ms| latest_ms.saturating_sub(now_ms)))
}

/// The system's clock even if it is wrong, for comparisons with the times of files and for containers' deadlines.
#[allow(clippy::disallowed_methods, reason = "all wall-clock reads go through this module")]
pub fn system_now() -> SystemTime {
    SystemTime::now()
}

/// [`system_now`] in milliseconds since the epoch.
pub fn system_ms() -> u64 {
    since_epoch_ms(system_now())
}

/// Whether [`now`] overrides the system's clock.
pub fn is_corrected() -> bool {
    correction(system_now()).is_some()
}

/// Whether the cluster's clocks differ, and no majority agrees.
pub fn is_disputed() -> bool {
    LATEST_ANCHOR_MS.load(Ordering::Acquire) != UNSET
}

/// Whether this is a starting member that has yet to compare its clock with its peers'.
pub fn awaits_comparison() -> bool {
    AWAITS_COMPARISON.load(Ordering::Acquire)
}

/// The time to compare the times of files with, or `None` while their ages mean nothing.
pub fn trusted_system_now() -> Option<SystemTime> {
    let system = system_now();
    (!awaits_comparison() && !is_disputed() && correction(system).is_none()).then_some(system)
}

pub fn set_awaits_comparison(awaits: bool) {
    AWAITS_COMPARISON.store(awaits, Ordering::Release);
}

/// Sets when the machine booted, in milliseconds since the epoch. With `None`, the system's clock applies unchecked.
/// `latest_ms` is the same moment by the latest of disputed clocks.
pub fn set_anchor(booted_ms: Option<i64>, latest_ms: Option<i64>) {
    // In this order, no reader sees the earliest clock without the latest.
    LATEST_ANCHOR_MS.fetch_max(latest_ms.unwrap_or(UNSET), Ordering::AcqRel);
    ANCHOR_MS.store(booted_ms.unwrap_or(UNSET), Ordering::Release);
    LATEST_ANCHOR_MS.store(latest_ms.unwrap_or(UNSET), Ordering::Release);
}

fn correction(system: SystemTime) -> Option<SystemTime> {
    let anchored_ms = anchored_ms(&ANCHOR_MS)?;
    let is_off = anchored_ms.abs_diff(since_epoch_ms(system)) > MAX_OFFSET_MS;
    is_off.then(|| UNIX_EPOCH + Duration::from_millis(anchored_ms))
}

#[cfg(target_os = "linux")]
fn anchored_ms(anchor: &AtomicI64) -> Option<u64> {
    let booted_ms = anchor.load(Ordering::Acquire);
    (booted_ms != UNSET).then(|| (boot_now().as_millis() as u64).saturating_add_signed(booted_ms))
}

#[cfg(not(target_os = "linux"))]
fn anchored_ms(_anchor: &AtomicI64) -> Option<u64> {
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
