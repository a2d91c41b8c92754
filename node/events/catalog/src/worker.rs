//! The sandboxed process that runs built-in functions, one call at a time.

use std::{process::ExitCode, rc::Rc};

use serde_json::{Value, json, value::to_raw_value};

use crate::{
    call::{Call, Failure},
    definition::Run,
    packages, wire,
};

/// The hidden subcommand of `whisp` that calls [`worker_main`].
pub const WORKER_COMMAND: &str = "catalog-action";

/// Shorter secrets are not removed from errors: they occur in any text, and their positions would reveal them.
const MIN_SECRET_LENGTH: usize = 4;

pub fn worker_main() -> ExitCode {
    whisp_egress::run_worker(async |mut connection| {
        while let Some(request) = wire::FRAMING.read(&mut connection).await? {
            let (result, logs) = run(serde_json::from_slice(&request)?).await;
            wire::send(&mut connection, &wire::Reply { result: to_raw_value(&result)?, logs }).await?;
        }
        Ok(())
    })
}

/// The result and the logs.
async fn run(request: wire::Request<'_>) -> (Value, Vec<String>) {
    let found = packages::find(&request.action).map(|(package, action)| (package, action, action.run));
    let Some((package, action, Run::Function(function))) = found else {
        return (json!({ "error": format!("{} is not a built-in function.", request.action) }), Vec::new());
    };
    let parameters = match wire::parameters(request.arguments) {
        Ok(parameters) => parameters,
        Err(Failure(error)) => return (json!({ "error": error }), Vec::new()),
    };
    let secrets = package.parameters.iter().chain(action.parameters).filter(|parameter| parameter.is_hidden());
    let secrets = secrets.filter_map(|parameter| parameters.get(parameter.name)?.as_str());
    let secrets: Vec<String> = secrets.filter(|text| text.len() >= MIN_SECRET_LENGTH).map(str::to_owned).collect();
    let (namespace, public_url) = (request.namespace.into_owned(), request.public_url.into_owned());
    let written = serde_json::from_str(request.arguments.get()).unwrap_or_default();
    let call = Call { parameters, written, namespace, public_url, logs: Rc::default() };
    let logs = Rc::clone(&call.logs);
    let result = function(call).await.unwrap_or_else(|Failure(mut error)| {
        redact(&mut error, &secrets);
        json!({ "error": error })
    });
    (result, logs.take())
}

fn redact(value: &mut Value, secrets: &[String]) {
    match value {
        Value::String(text) => secrets.iter().for_each(|secret| *text = text.replace(secret, "[redacted]")),
        Value::Array(values) => values.iter_mut().for_each(|value| redact(value, secrets)),
        Value::Object(members) => members.values_mut().for_each(|value| redact(value, secrets)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
