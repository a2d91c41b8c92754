//! `postgres`: row changes.

use super::{BuiltinPackage, Credential::Secret, Destination::Server, FeedSource, Parameter};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "postgres",
    parameters: &[
        Parameter::required("host", "The server's host name or IP address").bind_time().destination(Server).origin(),
        Parameter::optional("port", "The server's port; default 5432").bind_time().destination(Server).origin(),
        Parameter::required("dbname", "The database").bind_time().origin(),
        Parameter::required("username", "A role with the REPLICATION attribute").bind_time().origin(),
        Parameter::optional("password", "The role's password").bind_time().credential(Secret),
        Parameter::optional("sslMode", "disable, prefer, require, verify-ca or verify-full")
            .bind_time()
            .destination(Server),
        Parameter::optional("caCertificate", "A private certificate authority, as PEM text")
            .bind_time()
            .destination(Server),
    ],
    source: Some(FeedSource { name: "postgres", feeds: &[CHANGES], supports_replace: true }),
};

pub const CHANGES: &[Parameter] = &[
    Parameter::optional("tables", "The tables to watch, as an array or a comma-separated list"),
    Parameter::optional("operations", "Some of insert, update, delete and truncate; default all"),
    Parameter::optional("publication", "An existing publication, instead of tables and operations").origin(),
    Parameter::optional("pollInterval", "Milliseconds between checks for changes; default 500"),
];
