//! The sandbox of the process back end, with real processes. Requires root; the unprivileged half runs again as `nobody`.
//!
//! Each test runs in private namespaces that stand in for the host, so it reaches neither the network nor the processes of
//! this machine.

mod crashes;
mod dns;
mod escapes;
mod exhaustion;
mod firewall;
mod hosts;
mod join;
pub mod lan;
mod lifecycle;
mod neighbours;
mod privileges;
mod scratch;
pub mod support;
mod unprivileged;
