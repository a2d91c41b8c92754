//! `github`: the events of a repository.

use super::{BuiltinPackage, Credential::Secret, Destination::Server, FeedSource, Parameter};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "github",
    parameters: &[USERNAME, REPOSITORY, ACCESS_TOKEN, BASE_URL],
    source: Some(FeedSource { name: "github", feeds: &[WEBHOOK], supports_replace: false }),
};

pub const WEBHOOK: &[Parameter] = &[
    USERNAME,
    REPOSITORY,
    ACCESS_TOKEN,
    Parameter::optional("events", "Event names separated by commas, or *; push by default"),
    BASE_URL,
];

const USERNAME: Parameter = Parameter::optional("username", "The owner, if repository is a bare name").bind_time();
const REPOSITORY: Parameter = Parameter::required("repository", "owner/name, or a name that username owns").bind_time();
const ACCESS_TOKEN: Parameter = Parameter::required("accessToken", "A token that may manage the repository's webhooks")
    .bind_time()
    .credential(Secret);
const BASE_URL: Parameter =
    Parameter::optional("baseUrl", "The REST API; https://api.github.com by default").bind_time().destination(Server);
