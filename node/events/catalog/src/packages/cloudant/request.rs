//! What the Cloudant actions share: the client, parameters, paths and errors.

use std::{cell::RefCell, rc::Rc};

use reqwest::Method;
use serde_json::{Map, Value, json};
use whisp_feeds::sources::couchdb::{Account, Body, Client, ClientError, Query, Reply, Target};

use crate::{
    definition::{Call, Failure, Outcome},
    http::{MAX_RESPONSE, REQUEST_TIMEOUT},
};

const DESIGN_PREFIX: &str = "_design/";
/// The query parameters whose values CouchDB parses as JSON, so that a string needs quotes.
const JSON_PARAMETERS: [&str; 6] = ["key", "keys", "startkey", "start_key", "endkey", "end_key"];

thread_local! {
    /// The last call's client, with its connections and IAM token. A worker serves one namespace.
    static CLIENT: RefCell<Option<Rc<Client>>> = const { RefCell::new(None) };
}

/// The server that a call names.
pub(super) struct Server(Rc<Client>);

impl Server {
    pub(super) async fn of(call: &Call) -> Result<Self, Failure> {
        let account = Account::parse(&call.parameters).map_err(|invalid| invalid.0)?;
        if let Some(client) = CLIENT.with_borrow(Clone::clone).filter(|client| *client.account() == account) {
            return Ok(Self(client));
        }
        let client = Rc::new(Client::new(account, REQUEST_TIMEOUT, MAX_RESPONSE).await?);
        CLIENT.set(Some(client.clone()));
        Ok(Self(client))
    }

    pub(super) async fn send(&self, method: Method, target: Target, body: Body) -> Result<Reply, ClientError> {
        self.0.send(method, &target, &body).await
    }

    /// The response, which must be a JSON object.
    pub(super) async fn object(&self, method: Method, target: Target, body: Body) -> Outcome {
        Ok(Value::Object(self.send(method, target, body).await?.json()?))
    }

    pub(super) async fn get(&self, target: Target) -> Outcome {
        self.object(Method::GET, target, Body::Empty).await
    }

    pub(super) async fn post(&self, target: Target, body: Map<String, Value>) -> Outcome {
        self.object(Method::POST, target, Body::Json(body.into())).await
    }

    pub(super) async fn delete(&self, target: Target) -> Outcome {
        self.object(Method::DELETE, target, Body::Empty).await
    }

    /// Queries a view or `_all_docs`. `keys` go in the body, because a long list does not fit in a URL.
    pub(super) async fn rows(&self, target: Target, call: &Call) -> Outcome {
        let mut params = object(call, "params")?.unwrap_or_default();
        let keys = params.remove_entry("keys");
        let target = target.query(to_query(params));
        match keys {
            Some(keys) => self.post(target, Map::from_iter([keys])).await,
            None => self.get(target).await,
        }
    }
}

/// A server's error has the members that OpenWhisk's client library gives it.
impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Status { status, error, reason } => {
                Self(json!({"statusCode": status, "error": error, "reason": reason, "message": reason}))
            }
            other => Self::new(format!("The request failed: {other}")),
        }
    }
}

pub(super) fn missing(name: &str) -> Failure {
    Failure::new(format!("{name} is required."))
}

/// A name. A number counts as its text, because `wsk -p docid 7` sends a number.
pub(super) fn optional(call: &Call, name: &str) -> Result<Option<String>, Failure> {
    match call.get(name) {
        Some(Value::Number(_)) => Ok(call.verbatim(name)),
        _ => Ok(call.text(name)?.map(str::to_owned)),
    }
}

pub(super) fn required(call: &Call, name: &str) -> Result<String, Failure> {
    optional(call, name)?.ok_or_else(|| missing(name))
}

/// Whether the parameter is on, or is the text `true`.
pub(super) fn flag(call: &Call, name: &str) -> bool {
    call.is_on(name)
        || call.get(name).and_then(Value::as_str).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

/// A parameter that may also be given as JSON text.
pub(super) fn parsed(call: &Call, name: &str) -> Result<Option<Value>, Failure> {
    match call.get(name) {
        Some(Value::String(text)) if text.is_empty() => Ok(None),
        Some(Value::String(text)) => serde_json::from_str(text)
            .map(Some)
            .map_err(|_| Failure::new(format!("{name} field cannot be parsed. Ensure it is valid JSON."))),
        other => Ok(other.cloned()),
    }
}

pub(super) fn object(call: &Call, name: &str) -> Result<Option<Map<String, Value>>, Failure> {
    let kind = match parsed(call, name)? {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::Object(members)) => return Ok(Some(members)),
        Some(Value::Array(_)) => "array",
        Some(Value::Bool(_)) => "boolean",
        Some(Value::Number(_)) => "number",
        Some(Value::String(_)) => "string",
    };
    Err(Failure::new(format!("{name} field is {kind} and should be an object or a JSON string.")))
}

/// The parameter `params` as a query.
pub(super) fn params(call: &Call) -> Result<Query, Failure> {
    Ok(to_query(object(call, "params")?.unwrap_or_default()))
}

fn to_query(params: Map<String, Value>) -> Query {
    let pair = |(name, value): (String, Value)| match value {
        Value::String(text) if !JSON_PARAMETERS.contains(&name.as_str()) => (name, text),
        other => (name, other.to_string()),
    };
    params.into_iter().map(pair).collect()
}

pub(super) fn database(call: &Call) -> Result<Target, Failure> {
    Ok(Target::new(&required(call, "dbname")?)?)
}

pub(super) fn document(database: Target, id: &str) -> Result<Target, Failure> {
    match id.split_once('/') {
        Some((kind @ ("_design" | "_local"), name)) => Ok(database.join(kind)?.join(name)?),
        _ => member(database, id),
    }
}

/// A document or an attachment. A name such as `_all_docs` or `_security` would address an endpoint instead.
pub(super) fn member(parent: Target, name: &str) -> Result<Target, Failure> {
    if name.starts_with('_') {
        return Err(Failure::new(format!("The name {name:?} is reserved, because it starts with an underscore.")));
    }
    Ok(parent.join(name)?)
}

/// The name of the design document in `docid`, without its prefix.
pub(super) fn design_name(call: &Call) -> Result<String, Failure> {
    let id = required(call, "docid")?;
    Ok(id.strip_prefix(DESIGN_PREFIX).unwrap_or(&id).to_owned())
}
