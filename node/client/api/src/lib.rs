//! A client for the OpenWhisk API, and the commands of `wsk`.
//!
//! | module | job |
//! | --- | --- |
//! | [`commands`] | the commands: their flags, requests and output |
//! | `connection` | [`Connection`]: flags, environment and `.wskprops` select a host and a key |
//! | `properties` | [`Properties`]: the `.wskprops` file |
//! | `contexts`, `destination` | named properties files, and comparing the hosts that they select |
//! | `client` | [`Client`]: requests, failover, paged listings, invocations and feeds |
//! | `name` | [`Name`] and [`Scope`]: qualified names |
//! | [`source`] | a file, archive or folder becomes the code of an action |
//! | `build` | asking the host to install and compile that code |
//! | `image` | a Dockerfile or a saved image becomes an uploaded image |
//! | `annotations` | warnings about annotations that have no effect |
//! | `secrets` | the flags that name secrets |
//! | `units` | durations and sizes whose unit is optional |
//! | [`text`] | reading the files that users write |
//! | `yaml`, `problem`, `swagger` | YAML with locations, and API documents; shared with the project commands |
//! | [`output`], [`progress`] | the terminal |
//! | `signals` | Ctrl-C and SIGTERM |
//! | `platform` | what differs between Linux, macOS and Windows |
//! | `host_messages`, `launcher_output`, `tls_failure` | recognizing the error texts of other programs |
//! | `error` | [`Error`]: one line and an exit code |
//!
//! The client works with any OpenWhisk host, so entities stay JSON instead of becoming the node's types.

/// Declares regular expressions that are compiled once. The caller imports `LazyLock` and `Regex`.
#[doc(hidden)]
#[macro_export]
macro_rules! patterns {
    ($($name:ident = $text:expr;)*) => {
        $(static $name: LazyLock<Regex> = LazyLock::new(|| Regex::new($text).expect("the pattern is valid"));)*
    };
}

#[doc(hidden)]
pub mod build;
mod client;
pub mod commands;
#[doc(hidden)]
pub mod confirm;
mod connection;
#[doc(hidden)]
pub mod contexts;
#[doc(hidden)]
pub mod destination;
mod error;
#[doc(hidden)]
pub mod host_messages;
#[doc(hidden)]
pub mod image;
#[doc(hidden)]
pub mod launcher_output;
mod name;
pub mod output;
#[doc(hidden)]
pub mod platform;
#[doc(hidden)]
pub mod problem;
pub mod progress;
mod properties;
#[doc(hidden)]
pub mod scalars;
#[doc(hidden)]
pub mod secrets;
#[doc(hidden)]
pub mod signals;
pub mod source;
#[doc(hidden)]
pub mod swagger;
pub mod text;
#[doc(hidden)]
pub mod tls_failure;
#[doc(hidden)]
pub mod units;
#[doc(hidden)]
pub mod yaml;

#[doc(hidden)]
pub use self::client::{hosts::HostList, large_code::LargeCode};
pub use self::{
    client::{Client, Collection, Invocation, Lifecycle, Method, Outcome, Reply, Route},
    commands::Command,
    connection::{Connection, DEFAULT_HOST, DEVELOPMENT_KEY},
    error::{ApiError, Error},
    name::{DEFAULT_NAMESPACE, Name, Scope},
    properties::Properties,
};
