//! Apps: actions that speak HTTP.

mod cluster;
mod files;
mod forms;
mod http;
mod lifecycle;
pub mod logs;
