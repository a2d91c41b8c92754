//! `github`: events of a repository.

use crate::definition::{Action, Package, Parameter, Run};

const USERNAME: Parameter = Parameter::optional("username", "The owner, if repository is a bare name").bind_time();
const REPOSITORY: Parameter = Parameter::required("repository", "owner/name, or a name that username owns").bind_time();
const ACCESS_TOKEN: Parameter =
    Parameter::required("accessToken", "A token that may manage the repository's webhooks").bind_time().secret();
const BASE_URL: Parameter =
    Parameter::optional("baseUrl", "The REST API; https://api.github.com by default").bind_time();

pub(super) static PACKAGE: Package = Package {
    name: "github",
    description: "Fire triggers from GitHub events",
    parameters: &[USERNAME, REPOSITORY, ACCESS_TOKEN, BASE_URL],
    actions: &[Action {
        name: "webhook",
        description: "Registers a signed repository webhook and fires for each of its events",
        parameters: &[
            USERNAME,
            REPOSITORY,
            ACCESS_TOKEN,
            Parameter::optional("events", "Event names separated by commas, or *; push by default"),
            BASE_URL,
        ],
        sample_input: r#"{"repository": "ada/engine", "accessToken": "TOKEN", "events": "push,issues"}"#,
        sample_output: r#"{"ref": "refs/heads/main", "__ow_headers": {"x-github-event": "push"}}"#,
        run: Run::Feed,
    }],
};
