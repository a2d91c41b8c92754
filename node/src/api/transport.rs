//! How requests arrive: listeners, TLS, HTTP/1.1 and HTTP/2, proxies, compression, and the relay between nodes.

pub(super) mod client;
pub(super) mod compression;
pub(super) mod connection;
pub mod framing;
pub(super) mod gzip;
pub(super) mod headers;
pub(super) mod http2;
pub(super) mod listeners;
pub(super) mod metrics;
pub(super) mod pollers;
pub(super) mod proxies;
pub(super) mod relay;
pub(super) mod server;
pub(super) mod serving;
pub(super) mod tls;
