//! `github`: events of a repository.

use whisp_public_api::packages::github as declared;

use crate::definition::{Action, Package, Run};

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Fire triggers from GitHub events",
    parameters: declared::PACKAGE.parameters,
    actions: &[Action {
        name: "webhook",
        description: "Registers a signed repository webhook and fires for each of its events",
        parameters: declared::WEBHOOK,
        sample_input: r#"{"repository": "ada/engine", "accessToken": "TOKEN", "events": "push,issues"}"#,
        sample_output: r#"{"ref": "refs/heads/main", "__ow_headers": {"x-github-event": "push"}}"#,
        run: Run::Feed,
    }],
};
