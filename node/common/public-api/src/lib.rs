//! Whisp's public contract. Each part of it is declared here once, and the node, the client, the manifest's schema and
//! the manual read that declaration.
//!
//! | Module | Declares |
//! | --- | --- |
//! | `routes`, `role` | Each route's method, path, role, audit entry and relay |
//! | `bodies` | The requests and responses of Whisp's own routes |
//! | `settings` | The annotations that configure an entity |
//! | `packages` | The parameters of the built-in packages and their feeds |
//! | `languages` | The languages, and the tools that build and run them |
//!
//! The client-only build includes this crate, so it does no I/O. Its items are internal: the contract is the JSON and
//! the paths that they describe. `docs/internals/contributing.md` shows how to add to it.

pub mod bodies;
pub mod languages;
pub mod packages;
mod role;
pub mod routes;
pub mod settings;

pub use self::role::Role;
