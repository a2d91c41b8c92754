//! Busy-polls briefly for a container's response before sleeping.
//!
//! Waking an idle CPU in a virtual machine takes tens of microseconds, as long as a short function runs. A call
//! therefore spins if it is the only one in flight and the container's previous response was fast. It stops as soon as
//! another call needs the CPU.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
    thread::available_parallelism,
    time::{Duration, Instant},
};

use super::socket::Registered;

/// Maximum spin time, and the previous response time above which spinning is skipped.
const SPIN_LIMIT: Duration = Duration::from_micros(200);

/// Calls of containers by this process.
static OF_THIS_PROCESS: Calls = Calls(AtomicUsize::new(0));

/// Spinning helps only if the container can run on another CPU.
static PROCESSORS_SUFFICE: LazyLock<bool> = LazyLock::new(|| available_parallelism().is_ok_and(|all| all.get() > 1));

/// Number of calls in flight.
#[derive(Debug)]
struct Calls(AtomicUsize);

/// Counts a call as in flight until dropped.
#[derive(Debug)]
pub(super) struct InFlightCall(&'static Calls);

impl InFlightCall {
    pub fn begin() -> Self {
        Self::among(&OF_THIS_PROCESS)
    }

    fn among(calls: &'static Calls) -> Self {
        calls.0.fetch_add(1, Ordering::Relaxed);
        Self(calls)
    }

    /// Spins for a response if the previous one, which took `last`, was fast.
    pub async fn spin(&self, from: &Registered, last: Option<Duration>) {
        if last.is_some_and(|last| last <= SPIN_LIMIT) && *PROCESSORS_SUFFICE {
            self.spin_for(from, SPIN_LIMIT).await;
        }
    }

    /// Spins until the socket is readable, another call starts, or `timeout` expires. Yields to other tasks.
    async fn spin_for(&self, from: &Registered, timeout: Duration) {
        let began = Instant::now();
        while self.0.0.load(Ordering::Relaxed) == 1 && began.elapsed() < timeout {
            if futures_util::poll!(std::pin::pin!(from.readable())).is_ready() {
                return;
            }
            // The container may be queued behind this thread on the same CPU.
            rustix::thread::sched_yield();
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for InFlightCall {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, os::unix::net::UnixStream};

    use super::*;
    use crate::runtime::{connection::Connection, socket::Socket};

    const FOR_EVER: Duration = Duration::from_secs(3600);

    fn socket() -> (Socket, UnixStream) {
        let (ours, theirs) = UnixStream::pair().expect("a pair");
        (Socket::new(Connection::Unix(ours)).expect("a socket"), theirs)
    }

    fn calls() -> &'static Calls {
        Box::leak(Box::new(Calls(AtomicUsize::new(0))))
    }

    async fn ends(looking: impl Future<Output = ()>) -> bool {
        tokio::time::timeout(Duration::from_secs(10), looking).await.is_ok()
    }

    #[tokio::test]
    async fn a_look_ends_with_an_answer_that_a_task_beside_it_brings() {
        let (mut socket, mut theirs) = socket();
        let call = InFlightCall::among(calls());
        tokio::spawn(async move {
            theirs.write_all(b"hello").expect("written");
            theirs // open until here
        });
        assert!(ends(call.spin_for(socket.reader().expect("registered"), FOR_EVER)).await);
    }

    #[tokio::test]
    async fn a_look_ends_with_another_call() {
        let (mut socket, _theirs) = socket();
        let calls = calls();
        let call = InFlightCall::among(calls);
        let reader = socket.reader().expect("registered");
        let another = tokio::spawn(async { InFlightCall::among(calls) });
        assert!(ends(call.spin_for(reader, FOR_EVER)).await);
        drop(another.await.expect("the other call"));
        let alone = tokio::time::timeout(Duration::from_millis(20), call.spin_for(reader, FOR_EVER)).await;
        assert!(alone.is_err(), "alone again, it looks on");
    }

    #[tokio::test]
    async fn a_look_ends_when_patience_is_over() {
        let (mut socket, _theirs) = socket();
        let call = InFlightCall::among(calls());
        assert!(ends(call.spin_for(socket.reader().expect("registered"), Duration::from_millis(5))).await);
    }
}
