//! Sandboxed worker processes that connect to servers chosen by users.
//!
//! The node never opens such a connection itself. A worker is the `whisp` binary under the isolation and network rules
//! of an action, so a redirect or an advertised broker address reaches nothing that an action cannot.
//!
//! | side | items |
//! | --- | --- |
//! | node | [`Egress::spawn`] starts a [`Worker`]; [`Egress::get`] downloads a small document through one |
//! | worker | [`run_worker`] connects to the node; [`http_client`] and [`describe`] are shared by HTTP workers |

mod fetch;
mod host;
mod http;
mod runtime;
mod worker;

pub use fetch::{FETCH_COMMAND, FetchError, fetch_main};
pub use host::{Egress, EgressConfig, EgressError, WorkerSpec};
pub use http::{describe, http_client, install_crypto_provider};
pub use runtime::run_worker;
pub use worker::Worker;
