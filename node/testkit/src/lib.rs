//! Support code shared by the tests of the workspace. Of its other crates, it depends only on `protocol`.
//!
//! cargo-nextest runs each test in its own process, so what tests share is coordinated between processes.
//!
//! | item | purpose |
//! | --- | --- |
//! | [`skip`] | reports a test that cannot run on this machine |
//! | [`host`] | whether this machine grants root's privileges and loop devices |
//! | [`assert_in_module`] | checks that a test is named as its scheduling requires |
//! | [`layers`] | checks that a crate's modules import each other in the order of its table |
//! | [`seed`] | the seed of randomized tests |
//! | [`free_address`] | a loopback port that no other test gets |
//! | [`isolation`] | private namespaces for tests that attempt sandbox escapes |
//! | [`cache`] | fixtures built once per machine |
//! | [`channel`] | a local conda channel with a tiny toolchain |
//! | [`frozen`] | samples of released formats |
//! | [`full_node`] | the workloads of a full node, for its simulation and its benchmark |
//! | [`generated`] | keeps the generated references up to date |
//! | [`node_process`] | starts, awaits and stops a node |
//! | [`images`] | Docker images built from local files, and a minimal engine client |
//! | [`oci`], [`registry`] | the same images in OCI format, and a local registry |

pub mod cache;
pub mod channel;
pub mod frozen;
pub mod full_node;
pub mod generated;
pub mod host;
pub mod images;
pub mod isolation;
pub mod layers;
mod modules;
pub mod node_process;
pub mod oci;
mod ports;
pub mod registry;
mod seed;
mod skip;

pub use modules::assert_in_module;
pub use ports::free_address;
pub use seed::seed;
pub use skip::skip;
