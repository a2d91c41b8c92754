//! `websocket`: messages to WebSocket servers.

use super::{BuiltinPackage, Credential::Url, Destination::Server, Parameter};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "websocket",
    parameters: &[Parameter::required("uri", "The server's ws or wss URL")
        .bind_time()
        .credential(Url)
        .destination(Server)],
    source: None,
};
