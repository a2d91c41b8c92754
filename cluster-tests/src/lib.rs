//! Tests of whole nodes: the real program as a process of its own, real clients, real functions.
//!
//! | module | what it gives |
//! | --- | --- |
//! | [`node`] | a node as a process: start, kill, restart, stop; gone with its value, whatever the test did |
//! | [`cluster`] | several nodes that found a cluster together |
//! | [`network`] | hosts for them, and links that fail |
//! | [`chaos`] | a cluster under load while everything fails, and what must hold nevertheless |
//! | [`client`] | the API over HTTP |
//! | [`placement`] | a cluster in simulation, to see how well activations are placed |
//! | [`machine`] | network and file system of the test's own, where it may listen and mount as it likes |
//! | [`collector`] | what running actions report to, and wait at |
//! | [`packages`] | npm and Python packages, from the registries, once |
//! | [`archive`] | zips as users make them, compiled programs among them |
//! | [`proc`] | processes, sockets and memory, seen in `/proc` |
//! | [`wait`] | waiting for a predicate, with a deadline and a reason |
//!
//! `WHISP_BIN` names another program to test, such as the release binary.

pub mod archive;
pub mod chaos;
pub mod client;
pub mod cluster;
pub mod collector;
pub mod machine;
pub mod network;
pub mod node;
pub mod packages;
pub mod placement;
pub mod proc;
pub mod wait;

/// Says why a test cannot run on this machine. `./dev test` collects these lines, and refuses them as root.
pub fn skip(test: &str, why: &str) {
    eprintln!("skipped: {test}: {why}");
}

/// May this process do what root does?
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// As `assert!`, for what no slowness of a machine excuses: something is lost, doubled or out of order. `./dev test` gives a test
/// that missed a deadline a second run, and none to one that ends with these words.
#[macro_export]
macro_rules! assert_safe {
    ($holds:expr, $($text:tt)+) => {
        assert!($holds, "safety violation: {}", format_args!($($text)+))
    };
}
