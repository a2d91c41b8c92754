//! Tests of whole nodes: the real program as a process of its own, real clients, real functions.
//!
//! | module | what it gives |
//! | --- | --- |
//! | [`node`] | a node as a process: start, kill, restart, stop; gone with its value, whatever the test did |
//! | [`cluster`] | several nodes that found a cluster together |
//! | [`network`] | hosts for them, and links that fail |
//! | [`slow_disks`] | slow fsyncs for them |
//! | [`clock`] | wrong wall clocks for them |
//! | [`chaos`] | a cluster under load while everything fails, and what must hold nevertheless |
//! | [`client`] | the API over HTTP |
//! | [`apps`] | apps as the API deploys them, and their visitors |
//! | [`rollouts`] | starts and watches their rollouts |
//! | [`client_command`] | the program as a client, with a private home |
//! | [`background`] | a command that keeps running while the test reads its output |
//! | [`transcript`] | the commands of a Markdown page, and the output that it shows |
//! | [`https`] | the TLS listener, and clients for it |
//! | [`machine`] | network and file system of the test's own, where it may listen and mount as it likes |
//! | [`collector`] | what running actions report to, and wait at |
//! | [`feeds`] | feeds as `wsk` manages them, and their fires |
//! | [`gate`] | holds activations in their containers until the test releases them |
//! | [`servers`] | real brokers and databases, and a certificate authority |
//! | [`packages`] | npm and Python packages, from the registries, once |
//! | [`archive`] | zips as users make them, compiled programs among them |
//! | [`proc`] | processes, sockets and memory, seen in `/proc` |
//! | [`wait`] | waiting for a predicate, with a deadline and a reason |
//!
//! `WHISP_BIN` names another program to test, such as the release binary.

pub mod apps;
pub mod archive;
pub mod background;
pub mod chaos;
pub mod client;
pub mod client_command;
pub mod clock;
pub mod cluster;
pub mod collector;
pub mod feeds;
pub mod gate;
pub mod https;
mod layout;
pub mod machine;
pub mod maps;
pub mod network;
pub mod node;
pub mod notifications;
pub mod packages;
pub mod proc;
pub mod rollouts;
pub mod servers;
pub mod slow_disks;
pub mod transcript;
pub mod wait;
pub mod workers;

/// May this process do what root does?
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}
