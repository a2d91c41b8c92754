//! `s3`: buckets.

use super::{
    BuiltinPackage,
    Credential::{Identifier, Secret},
    Destination::{Scope, Server},
    FeedSource, Parameter,
};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "s3",
    parameters: &[
        Parameter::required("bucket", "The bucket's name").bind_time().destination(Scope).origin(),
        Parameter::optional("endpoint", "The server's URL; default Amazon S3").bind_time().destination(Server).origin(),
        Parameter::optional("region", "The bucket's region; default us-east-1").bind_time().destination(Server),
        Parameter::optional("accessKeyId", "Omit it for a public bucket").bind_time().credential(Identifier),
        Parameter::optional("secretAccessKey", "The access key's secret").bind_time().credential(Secret),
        Parameter::optional("sessionToken", "For temporary credentials").bind_time().credential(Secret),
        Parameter::optional("pathStyle", "Name the bucket in the path; default true with an endpoint")
            .bind_time()
            .destination(Server),
        Parameter::optional("caCertificate", "A private certificate authority, as PEM text")
            .bind_time()
            .destination(Server),
    ],
    source: Some(FeedSource { name: "s3", feeds: &[CHANGES], supports_replace: true }),
};

pub const CHANGES: &[Parameter] = &[
    PREFIX,
    Parameter::optional("suffix", "Only keys that end with this").origin(),
    Parameter::optional("events", "Some of created, changed and deleted; default all"),
    Parameter::optional("pollSeconds", "Seconds between listings; default 30"),
    Parameter::optional("includeExisting", "Also fire for the objects that exist already"),
];

pub const PREFIX: Parameter = Parameter::optional("prefix", "Only keys that start with this").origin();
