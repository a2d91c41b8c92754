//! A client for the OpenWhisk API, and the commands of `wsk`.
//!
//! A module uses only those above it in this table, and a test checks that.
//!
//! | module | job |
//! | --- | --- |
//! | `platform` | what differs between Linux, macOS and Windows |
//! | [`protection`] | where `whisp` protects parameters from outside input |
//! | `error` | [`Error`]: one line and an exit code |
//! | [`oldest_host`] | the oldest Whisp that the client supports |
//! | `host_messages` | recognizing the error texts of hosts |
//! | `launcher_output` | recognizing what runtimes print |
//! | `tls_failure` | recognizing why a handshake failed |
//! | `signals` | Ctrl-C and SIGTERM |
//! | [`confirm`] | asking before a destructive step |
//! | `units` | durations and sizes whose unit is optional |
//! | [`text`] | reading the files that users write |
//! | `problem` | a finding with its place in a file |
//! | `yaml` | YAML with locations |
//! | `scalars` | numbers with all their digits, and values that were probably meant as text |
//! | `properties` | [`Properties`]: the `.wskprops` file |
//! | `contexts` | named properties files |
//! | [`output`] | the terminal |
//! | [`progress`] | progress bars |
//! | `route` | [`Route`]: paths and queries |
//! | `name` | [`Name`] and [`Scope`]: qualified names |
//! | [`alarms`] | the months of cron patterns |
//! | `swagger` | API documents |
//! | [`source`] | a file, archive or folder becomes the code of an action |
//! | `client` | [`Client`]: requests, failover, paged listings, invocations and feeds |
//! | `connection` | [`Connection`]: flags, environment and `.wskprops` select a host and a key |
//! | [`dependents`] | what depends on a thing that a command deletes or replaces |
//! | `destination` | comparing the hosts that contexts select |
//! | `secrets` | the flags that name secrets |
//! | `build` | asking the host to install and compile code |
//! | `image` | a Dockerfile or a saved image becomes an uploaded image |
//! | [`commands`] | the commands: their flags, requests and output |
//!
//! The client works with any OpenWhisk host, so entities stay JSON instead of becoming the node's types.

/// Declares regular expressions that are compiled once. The caller imports `LazyLock` and `Regex`.
#[macro_export]
macro_rules! patterns {
    ($($name:ident = $text:expr;)*) => {
        $(static $name: LazyLock<Regex> = LazyLock::new(|| Regex::new($text).expect("the pattern is valid"));)*
    };
}

pub mod alarms;
pub mod build;
mod client;
pub mod commands;
pub mod confirm;
mod connection;
pub mod contexts;
pub mod dependents;
pub mod destination;
mod error;
pub mod host_messages;
pub mod image;
pub mod launcher_output;
#[cfg(test)]
mod layering;
mod name;
pub mod oldest_host;
pub mod output;
pub mod platform;
pub mod problem;
pub mod progress;
mod properties;
pub mod protection;
mod route;
pub mod scalars;
pub mod secrets;
pub mod signals;
pub mod source;
pub mod swagger;
pub mod text;
pub mod tls_failure;
pub mod units;
pub mod yaml;

pub use self::client::{hosts::HostList, large_code::LargeCode};
pub use self::{
    client::{Client, Invocation, Lifecycle, Method, Outcome, Reply},
    commands::Command,
    connection::{Connection, DEFAULT_HOST, DEVELOPMENT_KEY},
    error::{ApiError, Error},
    name::{DEFAULT_NAMESPACE, Name, Scope},
    properties::Properties,
    route::{Collection, Route},
};
