//! Apps: actions that speak HTTP.

mod cluster;
mod http;
mod lifecycle;
