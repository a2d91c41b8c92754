//! `slack`: messages to Slack.

use super::{
    BuiltinPackage,
    Credential::{Secret, Url},
    Destination::Server,
    Parameter,
};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "slack",
    parameters: &[
        Parameter::required("url", "An incoming webhook, or https://slack.com/api/chat.postMessage with a token")
            .bind_time()
            .credential(Url)
            .destination(Server),
        Parameter::optional("token", "An OAuth token").bind_time().credential(Secret),
        Parameter::optional("channel", "The channel; required with a token").bind_time(),
        Parameter::optional("username", "The sender's name").bind_time(),
    ],
    source: None,
};
