//! Apps: actions that speak HTTP.

mod cluster;
mod files;
mod http;
mod lifecycle;
