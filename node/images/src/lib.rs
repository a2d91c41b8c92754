//! Pulls and unpacks OCI images for the process backend, which caches and runs them.
//!
//! A pull involves three processes. An egress worker connects to the registry. The node verifies every digest and
//! relays the layers. The unpacker, in another sandbox, parses them and can write only to the new image's directory.
//!
//! | file | contents |
//! | --- | --- |
//! | `reference.rs` | image names |
//! | `manifest.rs`, `config.rs` | the JSON documents of an image |
//! | `registry.rs`, `registry/wire.rs`, `registry/worker.rs` | the node's side of a pull, the protocol, the worker |
//! | `unpack.rs`, `unpack/compression.rs`, `unpack/tree.rs` | the unpacker |

mod config;
mod manifest;
mod reference;
mod registry;
pub mod unpack;

pub use config::RunConfig;
pub use manifest::Manifest;
pub use reference::{Reference, ReferenceError, check_registry};
pub use registry::{Access, Auth, PULL_COMMAND, PullError, Session, pull_main};
