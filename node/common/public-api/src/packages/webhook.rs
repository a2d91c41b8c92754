//! `webhook`: a URL that fires a trigger.

use super::{
    BuiltinPackage,
    Credential::{Secret, Url},
    FeedSource, Parameter,
};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "webhook",
    parameters: &[],
    source: Some(FeedSource { name: "webhook", feeds: &[RECEIVE], supports_replace: true }),
};

pub const RECEIVE: &[Parameter] = &[
    Parameter::optional("signature", "The required signature: github, slack, standard, stripe or none"),
    Parameter::optional("secret", "The sender's signing secret").credential(Secret),
    Parameter::optional("previousSecret", "A second signing secret, accepted during a rotation").credential(Secret),
    Parameter::optional("redirect", "The page that a browser is sent to after posting a form"),
    Parameter::optional("headers", "Further request headers to pass in __ow_headers, separated by commas"),
    Parameter::optional("idHeader", "The request header that identifies a delivery"),
    Parameter::optional("idField", "The member of the body that identifies a delivery"),
    Parameter::optional("rawBody", "Whether to pass the body as it was sent, in __ow_raw_body"),
    Parameter::optional("token", "The secret part of the URL, 32 to 128 characters; random by default").credential(Url),
];
