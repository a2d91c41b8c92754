//! The documents of the API gateway. A node and a deploying client both validate them here, without I/O.
//!
//! | module | job |
//! | --- | --- |
//! | `request` | OpenWhisk's `apidoc` argument |
//! | `swagger` | converting, validating, compiling and editing Swagger documents |
//! | `policy` | the credentials and rate limits that a document requires |
//! | `router` | one API's path templates |
//! | `preview` | what a creation would store, for deployments |
//!
//! The crate is internal. `whisp-gateway` re-exports its stable items.

pub mod policy;
mod preview;
pub mod request;
pub mod router;
pub mod swagger;

pub use self::preview::preview;
