//! Apps: actions that speak HTTP.

mod cli;
mod cluster;
mod files;
mod forms;
mod gateway;
mod hosts;
mod http;
mod lifecycle;
pub mod logs;
