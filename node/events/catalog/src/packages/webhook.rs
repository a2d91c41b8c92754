//! `webhook`: a URL that fires a trigger without an API key.

use crate::definition::{Action, Package, Parameter, Run};

pub(super) static PACKAGE: Package = Package {
    name: "webhook",
    description: "Fire triggers from webhooks and HTML forms",
    parameters: &[],
    actions: &[Action {
        name: "receive",
        description: "Returns a secret URL and fires for each JSON document or form posted to it",
        parameters: &[
            Parameter::optional("signature", "The required signature: github, slack, standard, stripe or none"),
            Parameter::optional("secret", "The sender's signing secret").secret(),
            Parameter::optional("previousSecret", "A second signing secret, accepted during a rotation").secret(),
            Parameter::optional("redirect", "The page that a browser is sent to after posting a form"),
            Parameter::optional("headers", "Further request headers to pass in __ow_headers, separated by commas"),
            Parameter::optional("idHeader", "The request header that identifies a delivery"),
            Parameter::optional("idField", "The member of the body that identifies a delivery"),
            Parameter::optional("rawBody", "Whether to pass the body as it was sent, in __ow_raw_body"),
            Parameter::optional("token", "The secret part of the URL, 32 to 128 characters; random by default")
                .secret(),
        ],
        sample_input: r#"{"redirect": "https://example.com/thanks"}"#,
        sample_output: r#"{"email": "ada@example.com", "__ow_headers": {"content-type": "application/json"}}"#,
        run: Run::Feed,
    }],
};
