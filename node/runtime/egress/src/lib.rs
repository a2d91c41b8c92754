//! Sandboxed worker processes that connect to servers chosen by users.
//!
//! The node never opens such a connection itself. A worker is the `whisp` binary under the isolation and network rules
//! of an action, so a redirect or an advertised broker address reaches nothing that an action cannot.
//!
//! | side | items |
//! | --- | --- |
//! | node | [`Egress::spawn`] starts a [`Worker`]; [`Egress::get`] downloads a small document through one |
//! | worker | [`run_worker`] connects to the node; [`http_client`] and [`describe`] are shared by HTTP workers |
//! | both | `Framing` delimits messages; `parameters` reads a server's address and credentials |
//!
//! Workers start from the binary on disk. Between the replacement of that file and the node's restart they are of
//! another release than the node, so their messages must stay compatible.

mod fetch;
mod framing;
mod host;
mod http;
pub mod parameters;
mod post;
mod proxy;
mod runtime;
mod worker;

pub use fetch::{FETCH_COMMAND, FetchError, fetch_main};
pub use framing::Framing;
pub use host::{Egress, EgressConfig, EgressError, WorkerSpec};
pub use http::retry_after;
pub use http::{describe, http_client, install_crypto_provider};
pub use post::{POST_COMMAND, post_main};
pub use proxy::ProcessProxy;
pub use runtime::run_worker;
pub use worker::Worker;
