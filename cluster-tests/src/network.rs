//! A network of the test's own: a few hosts, and a switch between them that cuts links, loses packets and holds them up,
//! each way for itself. It also filters packets by protocol or size, and limits a host's bandwidth.
//!
//! Every host is a network namespace whose only link to others is a TUN device, and the switch is this process, which reads
//! what one device sends and writes it to another.

mod filter;
mod shaper;

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap},
    fs::File,
    io::{Read, Write},
    net::Ipv4Addr,
    os::fd::AsRawFd,
    path::PathBuf,
    process::Command,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock},
    thread,
    time::{Duration, Instant},
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use rustix::thread::{UnshareFlags, unshare_unsafe};

pub(crate) use self::filter::Filter;
use self::shaper::Shaper;
use crate::machine;

/// The device of every host.
const DEVICE: &str = "lan";
/// Bytes of a packet. Large ones cost the switch less.
const MTU: usize = 9000;

/// Where a process of the test runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    pub address: Ipv4Addr,
    /// Its network namespace, for `nsenter`.
    namespace: PathBuf,
}

impl Host {
    /// `program`, to be run on this host. Its process is that of the program itself.
    pub fn command(&self, program: &std::path::Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace.display())).arg(program);
        command
    }
}

/// What happens to packets on their way from one host to another.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Link {
    pub is_cut: bool,
    /// The share of packets that get lost, 0 to 1.
    pub loss: f64,
    pub delay: Duration,
}

/// Hosts 1 and up, and this thread with those it starts as host 0. Gone with its value.
pub struct Network {
    hosts: Vec<Host>,
    switch: Arc<Switch>,
    /// They keep the namespaces.
    _namespaces: Vec<File>,
}

struct Switch {
    /// By the number of the host.
    devices: Vec<File>,
    /// By the numbers of sender and receiver.
    links: RwLock<Vec<Vec<Link>>>,
    filters: RwLock<HashMap<(usize, usize), Filter>>,
    /// By the number of the host: the queues of what it sends and of what it receives.
    shapers: Mutex<HashMap<usize, [Shaper; 2]>>,
    late: Mutex<BinaryHeap<Reverse<Late>>>,
    is_later: Condvar,
}

/// A packet that is held up. Ordered by when it is due.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Late {
    due: Instant,
    to: usize,
    packet: Vec<u8>,
}

impl Network {
    /// A network of `hosts` and the caller. Call it from within [`machine::own`], so that the caller's device is in a namespace
    /// of the test.
    ///
    /// # Panics
    /// If it cannot be made: that takes root and `/dev/net/tun`.
    pub fn new(hosts: usize) -> Self {
        Self::with_seed(hosts, whisp_testkit::seed())
    }

    /// The same. Which packets get lost depends on `seed`.
    ///
    /// # Panics
    /// If it cannot be made: that takes root and `/dev/net/tun`.
    pub fn with_seed(hosts: usize, seed: u64) -> Self {
        let mut devices = vec![join(address(0))];
        let mut namespaces = Vec::new();
        for number in 1..=hosts {
            let made = thread::spawn(move || {
                // SAFETY: the flag changes what later calls of this thread refer to.
                unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.expect("root may have namespaces");
                machine::run("ip", &["link", "set", "lo", "up"]);
                (join(address(number)), File::open("/proc/thread-self/ns/net").expect("a thread has a network"))
            });
            let (device, namespace) = made.join().expect("a host can be made");
            devices.push(device);
            namespaces.push(namespace);
        }
        let hosts = namespaces.iter().zip(1..).map(|(namespace, number)| Host {
            address: address(number),
            namespace: format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd()).into(),
        });
        let hosts: Vec<Host> = hosts.collect();
        let switch = Arc::new(Switch {
            links: RwLock::new(vec![vec![Link::default(); devices.len()]; devices.len()]),
            devices,
            filters: RwLock::default(),
            shapers: Mutex::default(),
            late: Mutex::default(),
            is_later: Condvar::new(),
        });
        for from in 0..switch.devices.len() {
            let switch = Arc::clone(&switch);
            let rng = StdRng::seed_from_u64(seed.wrapping_add(from as u64));
            thread::spawn(move || switch.forward_from(from, rng));
        }
        let late = Arc::clone(&switch);
        thread::spawn(move || late.deliver_late());
        Self { hosts, switch, _namespaces: namespaces }
    }

    /// `number`: from 1.
    pub fn host(&self, number: usize) -> &Host {
        &self.hosts[number - 1]
    }

    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// From now on packets from `from` to `to` fare like this.
    pub fn set(&self, from: usize, to: usize, link: Link) {
        self.switch.links.write().unwrap_or_else(PoisonError::into_inner)[from][to] = link;
    }

    /// Sets the links between `host` and all other hosts, in both directions. The caller still reaches it.
    pub fn set_all(&self, host: usize, link: Link) {
        for other in (1..=self.hosts.len()).filter(|other| *other != host) {
            self.set(host, other, link);
            self.set(other, host, link);
        }
    }

    /// Drops the packets from `from` to `to` that match `filter`.
    pub(crate) fn block(&self, from: usize, to: usize, filter: Filter) {
        self.switch.filters.write().unwrap_or_else(PoisonError::into_inner).insert((from, to), filter);
    }

    /// Limits the traffic between `host` and all other hosts together, in each direction. The caller's is not limited.
    pub fn limit_bandwidth(&self, host: usize, bits_per_second: u32) {
        self.switch.shapers().insert(host, [Shaper::new(bits_per_second); 2]);
    }

    /// All links are as at the beginning.
    pub fn heal(&self) {
        self.switch.filters.write().unwrap_or_else(PoisonError::into_inner).clear();
        self.switch.shapers().clear();
        let mut links = self.switch.links.write().unwrap_or_else(PoisonError::into_inner);
        links.iter_mut().flatten().for_each(|link| *link = Link::default());
    }
}

impl Drop for Network {
    /// The switch ends when its devices are gone.
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["link", "delete", DEVICE]).output();
        for host in &self.hosts {
            let _ = host.command("ip".as_ref()).args(["link", "delete", DEVICE]).output();
        }
        // Due at once, for nobody: it wakes the thread for late packets, which ends.
        self.switch.hold_up(Late { due: Instant::now(), to: usize::MAX, packet: Vec::new() });
    }
}

impl Switch {
    /// Passes on what a host sends, until its device is gone.
    fn forward_from(&self, from: usize, mut rng: StdRng) {
        let mut packet = vec![0; MTU];
        while let Ok(length) = (&self.devices[from]).read(&mut packet) {
            let Some(to) = receiver(&packet[..length]).filter(|to| *to < self.devices.len()) else { continue };
            let link = self.links.read().unwrap_or_else(PoisonError::into_inner)[from][to];
            if link.is_cut || link.loss > 0.0 && rng.random_bool(link.loss) {
                continue;
            }
            if self.is_blocked(from, to, &packet[..length]) {
                continue;
            }
            let now = Instant::now();
            let Some(transmitted) = self.shape(from, to, length, now) else { continue };
            let due = transmitted + link.delay;
            if due == now {
                self.deliver(to, &packet[..length]);
            } else {
                self.hold_up(Late { due, to, packet: packet[..length].to_vec() });
            }
        }
    }

    fn is_blocked(&self, from: usize, to: usize, packet: &[u8]) -> bool {
        let filters = self.filters.read().unwrap_or_else(PoisonError::into_inner);
        filters.get(&(from, to)).is_some_and(|filter| filter.matches(packet))
    }

    /// When a packet has passed the bandwidth limits of both hosts. `None` if a full queue drops it.
    fn shape(&self, from: usize, to: usize, length: usize, now: Instant) -> Option<Instant> {
        if from == 0 || to == 0 {
            return Some(now);
        }
        let mut shapers = self.shapers();
        let sent = shapers.get_mut(&from).map_or(Some(now), |[outbound, _]| outbound.enqueue(length, now))?;
        shapers.get_mut(&to).map_or(Some(sent), |[_, inbound]| inbound.enqueue(length, sent))
    }

    fn shapers(&self) -> MutexGuard<'_, HashMap<usize, [Shaper; 2]>> {
        self.shapers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn deliver(&self, to: usize, packet: &[u8]) {
        // Who has no room loses it, as everywhere.
        let _ = (&self.devices[to]).write(packet);
    }

    fn hold_up(&self, late: Late) {
        self.late().push(Reverse(late));
        self.is_later.notify_one();
    }

    fn late(&self) -> MutexGuard<'_, BinaryHeap<Reverse<Late>>> {
        self.late.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn deliver_late(&self) {
        let mut late = self.late();
        loop {
            let wait = late.peek().map(|Reverse(next)| next.due.saturating_duration_since(Instant::now()));
            match wait {
                None => late = self.is_later.wait(late).unwrap_or_else(PoisonError::into_inner),
                Some(Duration::ZERO) => {
                    let Some(Reverse(next)) = late.pop() else { continue };
                    if next.to == usize::MAX {
                        return;
                    }
                    drop(late);
                    self.deliver(next.to, &next.packet);
                    late = self.late();
                }
                Some(wait) => {
                    (late, _) = self.is_later.wait_timeout(late, wait).unwrap_or_else(PoisonError::into_inner);
                }
            }
        }
    }
}

pub(crate) fn address(number: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, u8::try_from(number + 1).expect("a network of a test is small"))
}

/// The number of the host that an IPv4 packet is for.
fn receiver(packet: &[u8]) -> Option<usize> {
    match packet {
        [version, ..] if version >> 4 == 4 => match packet.get(16..20)? {
            [10, 77, 0, last] => usize::from(*last).checked_sub(1),
            _ => None,
        },
        _ => None,
    }
}

/// Gives the namespace of this thread a device with `address`, and returns its other end.
fn join(address: Ipv4Addr) -> File {
    let device = open_tun().expect("there is /dev/net/tun, and root may use it");
    machine::run("ip", &["address", "add", &format!("{address}/24"), "dev", DEVICE]);
    machine::run("ip", &["link", "set", DEVICE, "mtu", &MTU.to_string(), "up"]);
    device
}

fn open_tun() -> std::io::Result<File> {
    let file = File::options().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: zeroes are a valid `ifreq`: numbers and arrays of numbers.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(DEVICE.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request.ifr_ifru.ifru_flags = i16::try_from(libc::IFF_TUN | libc::IFF_NO_PI).expect("the flags are small");
    // SAFETY: the kernel reads and writes one `ifreq`, which outlives the call.
    let done = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    if done == 0 { Ok(file) } else { Err(std::io::Error::last_os_error()) }
}
