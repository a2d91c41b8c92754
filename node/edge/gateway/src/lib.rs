//! The API gateway: maps URLs to web actions as Swagger documents describe, in process on every node.
//!
//! | module | job |
//! | --- | --- |
//! | `gateway` | [`Gateway`], which holds the parts together |
//! | `manage` | creating, reading and deleting APIs |
//! | `stored` | the replicated documents |
//! | `table` | the routing table in memory |
//! | [`closed`] | the own URLs and host names that policies close |
//! | [`domains`] | custom host names |
//! | `hosts` | the host names of apps |
//! | [`policy`] | keys, tokens, rate limits and sharing |
//! | `usage` | counting calls and storing the counts |
//!
//! `whisp-api-spec` validates and compiles the documents. HTTP stays in `node/src/api/ingress/gateway/`.
//!
//! Source: apache/openwhisk `core/routemgmt`, apache/openwhisk-apigateway.

pub mod closed;
pub mod domains;
mod error;
mod gateway;
pub mod hosts;
mod manage;
pub mod policy;
mod stored;
mod table;
mod usage;

pub use whisp_api_spec::{
    request::{Creation, check_complexity},
    swagger::{Backend, Cors, Definition, MAX_SWAGGER_BYTES, METHODS, Operation, ResponseType},
};

pub use self::hosts::AppHost;
pub use self::{
    error::GatewayError,
    gateway::{Gateway, GatewayConfig},
    manage::{Exported, Removal, Turn, release_namespace},
    table::{Api, Matched, Resolution},
    usage::Recorder,
};
