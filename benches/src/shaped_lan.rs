//! Hosts on one switch, each a network namespace. The kernel limits what each host sends and receives in total.

use std::{fs::File, future::poll_fn, os::fd::AsRawFd, pin::pin};

use crate::shaped_link::{THIS_NAMESPACE, enter, new_namespace, run};

/// Hosts are identified by their index. This thread is in its own network, except while [`Self::on_host`] polls.
pub(crate) struct ShapedLan {
    original: File,
    switch: File,
    hosts: Vec<File>,
}

impl ShapedLan {
    pub fn new(hosts: usize) -> anyhow::Result<Self> {
        let hosts = (0..hosts).map(|_| new_namespace()).collect::<anyhow::Result<_>>()?;
        let lan = Self { original: File::open(THIS_NAMESPACE)?, switch: new_namespace()?, hosts };
        lan.run_in(&lan.switch, "ip link add switch up type bridge")?;
        for (index, host) in lan.hosts.iter().enumerate() {
            let path = format!("/proc/{}/fd/{}", std::process::id(), host.as_raw_fd());
            lan.run_in(&lan.switch, &format!("ip link add port{index} type veth peer name lan netns {path}"))?;
            lan.run_in(&lan.switch, &format!("ip link set port{index} master switch up"))?;
            lan.run_in(host, &format!("ip address add {}/24 dev lan", Self::address(index)))?;
            // Without segmentation offload, the queues hold packets of a real link's size.
            lan.run_in(host, "ip link set lan gso_max_segs 1 up")?;
            lan.run_in(host, "ip link set lo up")?;
        }
        Ok(lan)
    }

    pub fn address(host: usize) -> String {
        format!("10.77.0.{}", host + 1)
    }

    /// Limits each direction of each host's link, with a queue of 100 ms.
    pub fn limit(&self, mbit: u32) -> anyhow::Result<()> {
        let queue = format!("root tbf rate {mbit}mbit burst 32k latency 100ms");
        for (index, host) in self.hosts.iter().enumerate() {
            self.run_in(host, &format!("tc qdisc add dev lan {queue}"))?;
            self.run_in(&self.switch, &format!("tc qdisc add dev port{index} {queue}"))?;
        }
        Ok(())
    }

    /// Runs `work` with its sockets and children on `host`. Work for other hosts may run concurrently.
    pub async fn on_host<T>(&self, host: usize, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| self.inside(&self.hosts[host], || work.as_mut().poll(context))).await
    }

    fn run_in(&self, namespace: &File, line: &str) -> anyhow::Result<()> {
        self.inside(namespace, || run(line).map(drop))
    }

    fn inside<T>(&self, namespace: &File, work: impl FnOnce() -> T) -> T {
        enter(namespace).expect("a thread can enter a network that it has created");
        let outcome = work();
        enter(&self.original).expect("a thread can return to its network");
        outcome
    }
}
