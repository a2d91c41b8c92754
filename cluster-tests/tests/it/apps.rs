//! Apps: actions that speak HTTP.

mod cli;
mod cluster;
mod files;
mod forms;
mod frameworks;
mod gateway;
mod hosts;
mod http;
pub mod images;
mod lifecycle;
pub mod logs;
mod ports;
