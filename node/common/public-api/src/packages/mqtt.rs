//! `mqtt`: MQTT brokers.

use super::{
    BuiltinPackage,
    Credential::Secret,
    Destination::Server,
    FeedSource, Parameter,
    messaging::{CA, CERTIFICATE, IS_BINARY_VALUE, IS_JSON, PRIVATE_KEY},
};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "mqtt",
    parameters: &[URL, USER, PASSWORD, CA, CERTIFICATE, PRIVATE_KEY],
    source: Some(FeedSource { name: "mqtt", feeds: &[FEED], supports_replace: true }),
};

pub const FEED: &[Parameter] = &[
    URL,
    Parameter::required("topic", "A topic filter, which may contain + and #, or an array of filters").origin(),
    IS_JSON,
    IS_BINARY_VALUE,
    USER,
    PASSWORD,
];

pub const URL: Parameter = Parameter::required("url", "mqtt://HOST[:PORT], or mqtts://HOST[:PORT] for TLS")
    .bind_time()
    .destination(Server)
    .origin();
pub const USER: Parameter = Parameter::optional("user", "The user name").bind_time();
pub const PASSWORD: Parameter = Parameter::optional("password", "The password").bind_time().credential(Secret);
