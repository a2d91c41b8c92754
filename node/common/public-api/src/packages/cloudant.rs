//! `cloudant`: CouchDB and Cloudant.

use super::{
    BuiltinPackage,
    Credential::{Secret, Url},
    Destination::Server,
    FeedSource, Parameter,
};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "cloudant",
    parameters: &[
        Parameter::required("host", "The server's host name or IP address").bind_time().destination(Server).origin(),
        Parameter::optional("port", "The server's port").bind_time().destination(Server).origin(),
        Parameter::optional("protocol", "http or https; default https").bind_time().destination(Server),
        Parameter::optional("username", "The user name").bind_time(),
        Parameter::optional("password", "The user's password").bind_time().credential(Secret),
        Parameter::optional("iamApiKey", "An IBM Cloud API key, instead of username and password")
            .bind_time()
            .credential(Secret),
        Parameter::optional("iamUrl", "The IAM token service").bind_time().destination(Server),
        Parameter::optional("caCertificate", "A private certificate authority, as PEM text")
            .bind_time()
            .destination(Server),
        Parameter::optional("url", "For actions: the server's URL, instead of host")
            .bind_time()
            .credential(Url)
            .destination(Server),
        Parameter::optional("dbname", "The database").origin(),
    ],
    source: Some(FeedSource { name: "couchdb", feeds: &[CHANGES], supports_replace: true }),
};

pub const CHANGES: &[Parameter] = &[
    DBNAME,
    Parameter::optional("filter", "A filter function as design/name, or _selector, _doc_ids or _view"),
    Parameter::optional("query_params", "The filter's parameters"),
    Parameter::optional("since", "The sequence after which to start; default now").origin(),
    Parameter::optional("maxTriggers", "The number of fires after which the feed stops"),
];

pub const DBNAME: Parameter = Parameter::required("dbname", "The database").origin();
