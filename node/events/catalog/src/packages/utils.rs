//! `utils`: small steps for sequences.

use serde_json::{Value, json};
use whisp_base::clock;

use crate::{
    call::display,
    definition::{Action, Call, Failure, Outcome, Package, Parameter, Run},
};

const WEB_EXTENSIONS: [&str; 5] = [".html", ".http", ".json", ".svg", ".text"];
const LINES: Parameter = Parameter::optional("lines", "An array; empty by default");

pub(super) static PACKAGE: Package = Package {
    name: "utils",
    description: "Small steps for sequences",
    parameters: &[],
    actions: &[
        Action {
            name: "echo",
            description: "Returns its arguments",
            parameters: &[],
            sample_input: r#"{"message": "hello"}"#,
            sample_output: r#"{"message": "hello"}"#,
            run: Run::Echo,
        },
        CAT,
        HEAD,
        Action {
            name: "split",
            description: "Splits a text into an array",
            parameters: &[
                Parameter::required("payload", "The text"),
                Parameter::optional("separator", "The text to split at; a line break by default"),
            ],
            sample_input: r#"{"payload": "a,b", "separator": ","}"#,
            sample_output: r#"{"lines": ["a", "b"], "payload": "a,b"}"#,
            run: Run::Function(|call| Box::pin(split(call))),
        },
        Action {
            name: "sort",
            description: "Sorts an array as text",
            parameters: &[LINES],
            sample_input: r#"{"lines": ["b", 9, "a", 10]}"#,
            sample_output: r#"{"lines": [10, 9, "a", "b"], "length": 4}"#,
            run: Run::Function(|call| Box::pin(sort(call))),
        },
        Action {
            name: "date",
            description: "Returns the current time in UTC",
            parameters: &[],
            sample_input: "{}",
            sample_output: r#"{"date": "2026-01-31T08:30:00.000Z"}"#,
            run: Run::Function(|call| Box::pin(date(call))),
        },
        Action {
            name: "smash",
            description: "Nests its arguments under one name",
            parameters: &[Parameter::required("$fieldName", "The name")],
            sample_input: r#"{"$fieldName": "doc", "a": 1}"#,
            sample_output: r#"{"doc": {"a": 1}}"#,
            run: Run::Function(|call| Box::pin(smash(call))),
        },
        Action {
            name: "namespace",
            description: "Returns the invoking namespace",
            parameters: &[],
            sample_input: "{}",
            sample_output: r#"{"namespace": "guest"}"#,
            run: Run::Function(|call| Box::pin(namespace(call))),
        },
        Action {
            name: "hosturl",
            description: "Returns the URL of an action, web action or trigger of the invoking namespace",
            parameters: &[
                Parameter::optional("path", "The name, with its package if it has one"),
                Parameter::optional("web", "true for a web action"),
                Parameter::optional("ext", "The extension of a web action, such as .json"),
                Parameter::optional("trigger", "true for a trigger"),
            ],
            sample_input: r#"{"path": "hello", "web": true, "ext": ".json"}"#,
            sample_output: r#"{"url": "https://whisp.example.com/api/v1/web/guest/default/hello.json"}"#,
            run: Run::Function(|call| Box::pin(hosturl(call))),
        },
    ],
};

pub(super) const CAT: Action = Action {
    name: "cat",
    description: "Joins an array with line breaks",
    parameters: &[LINES],
    sample_input: r#"{"lines": ["a", "b"]}"#,
    sample_output: r#"{"lines": ["a", "b"], "payload": "a\nb"}"#,
    run: Run::Function(|call| Box::pin(cat(call))),
};

pub(super) const HEAD: Action = Action {
    name: "head",
    description: "Returns the first elements of an array",
    parameters: &[LINES, Parameter::optional("num", "How many; 1 by default, and if negative all but so many")],
    sample_input: r#"{"lines": ["a", "b", "c"], "num": 2}"#,
    sample_output: r#"{"lines": ["a", "b"], "num": 2}"#,
    run: Run::Function(|call| Box::pin(head(call))),
};

fn lines(call: &Call) -> Result<&[Value], Failure> {
    match call.get("lines") {
        None => Ok(&[]),
        Some(Value::Array(lines)) => Ok(lines),
        Some(_) => Err("The parameter 'lines' must be an array.".into()),
    }
}

/// The parameter `payload` as text, which may be empty.
pub(super) fn payload(call: &Call) -> Result<String, Failure> {
    call.verbatim("payload").ok_or_else(|| "You must specify a payload parameter.".into())
}

async fn cat(call: Call) -> Outcome {
    let lines = lines(&call)?;
    let texts: Vec<String> =
        lines.iter().map(|line| if line.is_null() { String::new() } else { display(line) }).collect();
    Ok(json!({ "lines": lines, "payload": texts.join("\n") }))
}

async fn head(call: Call) -> Outcome {
    let lines = lines(&call)?;
    let num = call.displayed("num").map_or(Ok(1), |text| text.parse::<isize>());
    // OpenWhisk treats 0 like an absent number.
    let num = Some(num.map_err(|_| "The parameter 'num' must be an integer.")?).filter(|num| *num != 0).unwrap_or(1);
    let count = if num < 0 { lines.len().saturating_add_signed(num) } else { lines.len().min(num.unsigned_abs()) };
    Ok(json!({ "lines": lines[..count], "num": num }))
}

async fn split(call: Call) -> Outcome {
    let text = payload(&call)?;
    let lines: Vec<String> = match call.displayed("separator") {
        Some(separator) => text.split(&separator).map(str::to_owned).collect(),
        None => text.replace("\r\n", "\n").split('\n').map(str::to_owned).collect(),
    };
    Ok(json!({ "lines": lines, "payload": call.get("payload") }))
}

async fn sort(call: Call) -> Outcome {
    let mut lines = lines(&call)?.to_vec();
    // JavaScript's order, which OpenWhisk's action has.
    lines.sort_by_cached_key(|line| display(line).encode_utf16().collect::<Vec<_>>());
    Ok(json!({ "length": lines.len(), "lines": lines }))
}

async fn date(call: Call) -> Outcome {
    let now = jiff::Timestamp::try_from(clock::now()).map_err(|error| error.to_string())?;
    call.log(format!("It is now {now:.3}"));
    Ok(json!({ "date": format!("{now:.3}") }))
}

async fn smash(mut call: Call) -> Outcome {
    match call.parameters.remove("$fieldName") {
        Some(Value::String(name)) => Ok(json!({ name: call.parameters })),
        _ => Err("Expected an argument '$fieldName' of type 'string'.".into()),
    }
}

async fn namespace(call: Call) -> Outcome {
    Ok(json!({ "namespace": call.namespace }))
}

async fn hosturl(call: Call) -> Outcome {
    let (web, trigger, path) = (call.is_on("web"), call.is_on("trigger"), call.displayed("path"));
    let extension = if web { call.text("ext")? } else { None };
    let has_package = path.as_ref().is_some_and(|path| path.contains('/'));
    if web && trigger {
        return Err("triggers are not allowed for web actions.".into());
    }
    if extension.is_some_and(|extension| !WEB_EXTENSIONS.contains(&extension)) {
        return Err(format!("extension for web action must be one of {WEB_EXTENSIONS:?}.").into());
    }
    if trigger && has_package {
        return Err("triggers are not allowed in packages.".into());
    }
    let mut segments = match (web, trigger) {
        (true, _) => vec!["web", &call.namespace],
        (false, true) => vec!["namespaces", &call.namespace, "triggers"],
        (false, false) => vec!["namespaces", &call.namespace, "actions"],
    };
    let path = path.map(|path| path + extension.unwrap_or_default());
    if let Some(path) = &path {
        segments.extend((web && !has_package).then_some("default"));
        segments.extend(path.split('/'));
    }
    let mut url = crate::http::url("http.public_url", &call.public_url)?;
    crate::http::append(&mut url, ["api", "v1"].into_iter().chain(segments));
    Ok(json!({ "url": url.as_str() }))
}
