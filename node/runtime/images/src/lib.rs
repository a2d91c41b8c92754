//! Pulls and unpacks OCI images for the process backend, which caches and runs them.
//!
//! A pull involves three processes. An egress worker connects to the registry. The node verifies every digest and
//! relays the layers. The unpacker, in another sandbox, parses them and can write only to the new image's directory.
//!
//! | file | contents |
//! | --- | --- |
//! | `reference.rs` | image names |
//! | `manifest.rs`, `config.rs` | the JSON documents of an image |
//! | `layers.rs`, `pax.rs` | the layers that the node adds or rewrites |
//! | `port.rs` | the exposed port that gets an app's requests |
//! | `registry.rs`, `registry/wire.rs`, `registry/worker.rs` | the node's side of a pull, the protocol, the worker |
//! | `unpack.rs`, `unpack/compression.rs`, `unpack/tree.rs` | the unpacker |
//! | `uploaded.rs`, `uploaded/docker_archive.rs` | checks of an uploaded image; its form for a Docker engine |

mod config;
pub mod layers;
mod manifest;
mod pax;
mod port;
mod reference;
mod registry;
pub mod unpack;
pub mod uploaded;

pub use config::RunConfig;
pub use manifest::Manifest;
pub use port::{ExposedPort, is_private_port};
pub use reference::{Reference, ReferenceError, check_registry};
pub use registry::{Access, Auth, PULL_COMMAND, PullError, Session, pull_main};
