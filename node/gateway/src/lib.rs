//! The API gateway: maps URLs to web actions as Swagger documents describe, in process on every node.
//!
//! | module | job |
//! | --- | --- |
//! | `gateway` | [`Gateway`], which holds the parts together |
//! | `manage` | creating, reading and deleting APIs |
//! | `request` | OpenWhisk's `apidoc` argument |
//! | `preview` | what a creation would store, for deployments |
//! | `stored` | the replicated documents |
//! | `swagger` | converting, validating, compiling and editing Swagger documents |
//! | `table`, `router` | the routing table in memory, and one API's path templates |
//! | [`domains`] | custom host names |
//! | `hosts` | the host names of apps |
//! | [`policy`] | keys, tokens, rate limits and sharing |
//! | `usage` | counting calls and storing the counts |
//!
//! HTTP stays in `node/src/api/gateway/`.
//!
//! Source: apache/openwhisk `core/routemgmt`, apache/openwhisk-apigateway.

pub mod domains;
mod error;
mod gateway;
#[doc(hidden)]
pub mod hosts;
mod manage;
pub mod policy;
mod preview;
mod request;
mod router;
mod stored;
mod swagger;
mod table;
mod usage;

pub use self::{
    error::GatewayError,
    gateway::{Gateway, GatewayConfig},
    manage::{Exported, Removal, Turn, release_namespace},
    request::{Creation, check_complexity},
    swagger::{Backend, Cors, Definition, MAX_SWAGGER_BYTES, METHODS, Operation, ResponseType},
    table::{Api, Matched, Resolution},
    usage::Recorder,
};
#[doc(hidden)]
pub use self::{
    hosts::AppHost,
    preview::preview,
    swagger::{ANY, ANY_KEY, import::normalize},
};
