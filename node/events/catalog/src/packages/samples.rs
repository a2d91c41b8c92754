//! `samples`: the actions that OpenWhisk's tutorials use.

use serde_json::{Value, json};

use super::utils;
use crate::{
    call::display,
    definition::{Action, Call, Failure, Outcome, Package, Parameter, Run},
    http,
};

const NAME: Parameter = Parameter::optional("name", "Who is greeted");
const PLACE: Parameter = Parameter::optional("place", "Where they are from");

pub(super) static PACKAGE: Package = Package {
    name: "samples",
    description: "Actions to try things with",
    parameters: &[],
    actions: &[
        Action {
            name: "greeting",
            description: "Returns a greeting",
            parameters: &[NAME, PLACE],
            sample_input: r#"{"name": "Ada", "place": "London"}"#,
            sample_output: r#"{"payload": "Hello, Ada from London!"}"#,
            run: Run::Function(|call| Box::pin(greeting(call))),
        },
        Action {
            name: "helloWorld",
            description: "Writes a greeting to its logs",
            parameters: &[Parameter::optional("payload", "Who is greeted")],
            sample_input: r#"{"payload": "Ada"}"#,
            sample_output: "{}",
            run: Run::Function(|call| Box::pin(hello_world(call))),
        },
        Action {
            name: "helloPromises",
            description: "Returns the words of a greeting",
            parameters: &[NAME, PLACE],
            sample_input: r#"{"name": "Ada"}"#,
            sample_output: r#"{"lines": ["Hello,", "Ada", "from", "somewhere!"]}"#,
            run: Run::Function(|call| Box::pin(greeting_words(call))),
        },
        WORD_COUNT,
        Action { name: "wordCountAsync", ..WORD_COUNT },
        Action {
            name: "printParams",
            description: "Writes its arguments to its logs and returns them",
            parameters: &[],
            sample_input: r#"{"a": 1}"#,
            sample_output: r#"{"params": {"a": 1}}"#,
            run: Run::Function(|call| Box::pin(print_params(call))),
        },
        Action {
            name: "curl",
            description: "Returns the body of a web page, or why it could not be fetched",
            parameters: &[Parameter::required("payload", "A URL or a host name")],
            sample_input: r#"{"payload": "example.com"}"#,
            sample_output: r#"{"msg": "<!doctype html>..."}"#,
            run: Run::Function(|call| Box::pin(curl(call))),
        },
        utils::CAT,
        utils::HEAD,
    ],
};

const WORD_COUNT: Action = Action {
    name: "wordCount",
    description: "Counts the pieces of a text between spaces",
    parameters: &[Parameter::required("payload", "The text")],
    sample_input: r#"{"payload": "one two three"}"#,
    sample_output: r#"{"count": 3}"#,
    run: Run::Function(|call| Box::pin(word_count(call))),
};

fn greeting_text(call: &Call) -> String {
    let (name, place) = (call.displayed("name").or_else(|| call.displayed("payload")), call.displayed("place"));
    format!("Hello, {} from {}!", name.as_deref().unwrap_or("stranger"), place.as_deref().unwrap_or("somewhere"))
}

async fn greeting(call: Call) -> Outcome {
    Ok(json!({ "payload": greeting_text(&call) }))
}

async fn greeting_words(call: Call) -> Outcome {
    Ok(json!({ "lines": greeting_text(&call).split(' ').collect::<Value>() }))
}

async fn hello_world(call: Call) -> Outcome {
    call.log(format!("hello {}!", call.displayed("payload").as_deref().unwrap_or("stranger")));
    Ok(json!({}))
}

async fn word_count(call: Call) -> Outcome {
    let text = utils::payload(&call)?;
    let count = text.split(' ').count();
    call.log(format!("The message '{text}' has {count} words"));
    Ok(json!({ "count": count }))
}

async fn print_params(call: Call) -> Outcome {
    for (name, value) in &call.parameters {
        call.log(format!("params.{name}: {}", display(value)));
    }
    Ok(json!({ "params": call.parameters }))
}

async fn curl(call: Call) -> Outcome {
    let target = call.required_text("payload")?;
    let scheme = if target.contains("://") { "" } else { "http://" };
    let url = http::url("payload", &format!("{scheme}{target}"))?;
    // As in OpenWhisk, a failed request is a successful activation.
    Ok(match http::send(http::client()?.get(url)).await {
        Ok(response) => json!({ "msg": String::from_utf8_lossy(&response.body) }),
        Err(Failure(error)) => json!({ "msg": error }),
    })
}
