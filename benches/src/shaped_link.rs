//! Two network namespaces with a link between them whose bandwidth the kernel limits. Unlike the relay of `slow_link`,
//! it has a queue that all packets share and that can overflow, but no delay.

use std::{
    fs::File,
    os::fd::{AsFd, AsRawFd},
    process::Command,
};

use anyhow::{Context, ensure};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};
use serde_json::Value;

pub(crate) const THIS_NAMESPACE: &str = "/proc/thread-self/ns/net";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Near,
    Far,
}

impl Side {
    pub fn address(self) -> &'static str {
        match self {
            Side::Near => "10.77.0.1",
            Side::Far => "10.77.0.2",
        }
    }
}

/// This thread, its sockets and its children are on the near side until the link is dropped.
pub(crate) struct ShapedLink {
    original: File,
    /// By [`Side`].
    sides: [File; 2],
}

impl ShapedLink {
    pub fn new() -> anyhow::Result<Self> {
        let link = Self { original: File::open(THIS_NAMESPACE)?, sides: [new_namespace()?, new_namespace()?] };
        enter(&link.sides[Side::Near as usize])?;
        let far = format!("/proc/{}/fd/{}", std::process::id(), link.sides[Side::Far as usize].as_raw_fd());
        run(&format!("ip link add wan type veth peer name wan netns {far}"))?;
        link.run_on_both(|side| format!("ip address add {}/24 dev wan", side.address()))?;
        link.run_on_both(|_| "ip link set wan up".to_owned())?;
        link.run_on_both(|_| "ip link set lo up".to_owned())?;
        Ok(link)
    }

    /// Limits each direction, with a queue of 100 ms.
    pub fn limit(&self, mbit: u32) -> anyhow::Result<()> {
        self.run_on_both(|_| format!("tc qdisc add dev wan root tbf rate {mbit}mbit burst 64k latency 100ms"))
    }

    /// The bytes sent to the far side since [`Self::limit`], and the packets dropped on the way.
    pub fn traffic(&self) -> anyhow::Result<(f64, f64)> {
        let queues: Value = serde_json::from_slice(&run("tc -s -j qdisc show dev wan")?)?;
        queues[0]["bytes"].as_f64().zip(queues[0]["drops"].as_f64()).context("tc reports no traffic")
    }

    /// Runs `work` on the far side. No other task of this thread may open sockets meanwhile.
    pub async fn on_far_side<T>(&self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        enter(&self.sides[Side::Far as usize])?;
        let outcome = work.await;
        enter(&self.sides[Side::Near as usize])?;
        outcome
    }

    fn run_on_both(&self, command: impl Fn(Side) -> String) -> anyhow::Result<()> {
        for side in [Side::Far, Side::Near] {
            enter(&self.sides[side as usize])?;
            run(&command(side))?;
        }
        Ok(())
    }
}

impl Drop for ShapedLink {
    fn drop(&mut self) {
        enter(&self.original).expect("a thread can return to its network");
    }
}

pub(crate) fn new_namespace() -> anyhow::Result<File> {
    let created = std::thread::spawn(|| {
        // SAFETY: the flag changes only which network later calls of this thread refer to.
        unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.context("a network namespace needs root")?;
        Ok(File::open(THIS_NAMESPACE)?)
    });
    created.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

pub(crate) fn enter(namespace: &File) -> anyhow::Result<()> {
    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
}

pub(crate) fn run(line: &str) -> anyhow::Result<Vec<u8>> {
    let words: Vec<&str> = line.split(' ').collect();
    let output = Command::new(words[0]).args(&words[1..]).output().context("iproute2 is not installed")?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}
