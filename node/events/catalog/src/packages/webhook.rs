//! `webhook`: a URL that fires a trigger without an API key.

use whisp_public_api::packages::webhook as declared;

use crate::definition::{Action, Package, Run};

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Fire triggers from webhooks and HTML forms",
    parameters: declared::PACKAGE.parameters,
    actions: &[Action {
        name: "receive",
        description: "Returns a secret URL and fires for each JSON document or form posted to it",
        parameters: declared::RECEIVE,
        sample_input: r#"{"redirect": "https://example.com/thanks"}"#,
        sample_output: r#"{"email": "ada@example.com", "__ow_headers": {"content-type": "application/json"}}"#,
        run: Run::Feed,
    }],
};
