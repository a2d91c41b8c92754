//! The container contract on every back end and runtime, and what is particular to each.

mod archives;
mod docker;
mod environment;
mod executables;
mod images;
mod logs;
mod nodejs;
mod packages;
mod python;
#[path = "../sandbox/mod.rs"]
mod sandbox;
mod simulated;
mod suite;
mod support;
mod unprivileged;
mod uploads;
