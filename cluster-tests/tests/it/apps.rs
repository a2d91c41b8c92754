//! Apps: actions that speak HTTP.

mod building;
mod cli;
mod cluster;
mod compiled;
mod files;
mod forms;
mod frameworks;
mod gateway;
mod hosts;
mod http;
pub mod images;
mod javascript;
mod lifecycle;
pub mod logs;
mod ports;
mod python;
