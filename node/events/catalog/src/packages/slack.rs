//! `slack`: posts a message to an incoming webhook, or to `chat.postMessage` with a token.

use serde_json::{Map, Value, json};
use whisp_public_api::packages::slack as declared;

use crate::{
    definition::{Action, Call, Failure, Outcome, Package, Parameter, Run},
    http,
};

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Posts messages to Slack",
    parameters: declared::PACKAGE.parameters,
    actions: &[Action {
        name: "post",
        description: "Posts a message",
        parameters: &[
            Parameter::required("text", "The message; optional with blocks or attachments"),
            Parameter::optional("blocks", "An array of layout blocks"),
            Parameter::optional("attachments", "An array of attachments"),
            Parameter::optional("thread_ts", "The timestamp of the message to reply to, as a string"),
            Parameter::optional("icon_emoji", "The sender's icon"),
            Parameter::optional("as_user", "true to post as the token's user"),
        ],
        sample_input: r#"{"url": "https://hooks.slack.com/services/T0/B0/secret", "text": "Deployed"}"#,
        sample_output: "{}",
        run: Run::Function(|call| Box::pin(post(call))),
    }],
};

async fn post(call: Call) -> Outcome {
    let message = message(&call)?;
    let url = http::url("url", call.text("url")?.ok_or("No Webhook URL provided")?)?;
    // The path of a webhook is its credential, and error pages often repeat it.
    let path = url.path().to_owned();
    let mut request = http::client()?.post(url);
    request = request.header("Content-Type", "application/json; charset=utf-8").body(message.to_string());
    if let Some(token) = call.text("token")? {
        request = request.bearer_auth(token);
    }
    let response = http::send(request).await?;
    if !response.status.is_success() {
        let reason = if path.len() > 1 { response.excerpt().replace(&path, "/[redacted]") } else { response.excerpt() };
        return Err(format!("Slack responded with status {}: {reason}", response.status.as_u16()).into());
    }
    // Webhooks respond with plain text. The Web API reports failures with status 200.
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    match body["ok"].as_bool() {
        Some(true) => Ok(json!({ "channel": body["channel"], "ts": body["ts"] })),
        Some(false) => {
            Err(format!("Slack refused the message: {}", body["error"].as_str().unwrap_or("unknown")).into())
        }
        None => Ok(json!({})),
    }
}

fn message(call: &Call) -> Result<Value, Failure> {
    let mut message = Map::new();
    for name in ["text", "channel", "username", "icon_emoji", "thread_ts"] {
        message.extend(call.displayed(name).map(|text| (name.to_owned(), text.into())));
    }
    for name in ["blocks", "attachments"] {
        match call.get(name) {
            None => {}
            Some(array @ Value::Array(_)) => drop(message.insert(name.to_owned(), array.clone())),
            Some(_) => return Err(format!("The parameter '{name}' must be an array.").into()),
        }
    }
    if !["text", "blocks", "attachments"].into_iter().any(|name| message.contains_key(name)) {
        return Err("No text provided".into());
    }
    if call.is_on("as_user") {
        message.insert("as_user".to_owned(), true.into());
    }
    Ok(message.into())
}
