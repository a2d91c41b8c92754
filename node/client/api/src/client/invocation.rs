//! Blocking invocations, and the lifecycle calls of feeds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::value::RawValue;

use super::{Client, Method, Reply, to_json};
use crate::{ApiError, Collection, Error, Name};

/// An invocation that the host accepted.
#[derive(Debug, Clone)]
pub struct Invocation {
    pub outcome: Outcome,
    pub activation_id: String,
    /// The activation record, or only its id if the outcome is [`Outcome::Pending`]. Hosts send an array result
    /// without its record.
    pub reply: Reply,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Succeeded,
    /// The action ran and failed.
    Failed,
    /// The action is queued or still running.
    Pending,
}

/// What a feed action is asked to do for a trigger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Lifecycle {
    Create,
    Read,
    Update,
    Delete,
}

impl Client {
    /// Invokes `action`. `parameters` is a JSON object.
    ///
    /// # Errors
    /// If the host refuses. An action that fails is an [`Outcome`].
    pub fn invoke(&self, action: &Name, parameters: &impl Serialize, blocking: bool) -> Result<Invocation, Error> {
        self.invoke_at(action.route(Collection::Actions), parameters, blocking)
    }

    /// [`Self::invoke`] for an action's route, which may have a query.
    pub(crate) fn invoke_at(
        &self,
        route: crate::Route,
        parameters: &impl Serialize,
        blocking: bool,
    ) -> Result<Invocation, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Record {
            activation_id: String,
            response: Option<IgnoredAny>,
        }
        let route = route.query("blocking", blocking);
        let reply = self.send(Method::POST, &route, Some(to_json(parameters)?))?;
        if let Some(activation_id) = reply.activation_id.clone().filter(|_| is_array_result(&reply)) {
            return Ok(Invocation { outcome: Outcome::Succeeded, activation_id, reply });
        }
        let record = match reply.json::<Record>() {
            Ok(record) if reply.is_success() || record.response.is_some() => record,
            Err(error) if reply.is_success() => return Err(error),
            _ => return Err(reply.error()),
        };
        let outcome = match reply.status {
            202 => Outcome::Pending,
            _ if reply.is_success() => Outcome::Succeeded,
            _ => Outcome::Failed,
        };
        Ok(Invocation { outcome, activation_id: record.activation_id, reply })
    }

    /// Invokes the action `feed` for `trigger`, with the client's key and `parameters`, a JSON object.
    ///
    /// # Errors
    /// Unless the action succeeds. If it fails, the status is 502 and the message is the action's.
    pub fn feed(
        &self,
        feed: &Name,
        trigger: &Name,
        event: Lifecycle,
        parameters: &impl Serialize,
    ) -> Result<Invocation, Error> {
        let invalid = |_| Error::Failed("The feed's parameters are not a JSON object".to_owned());
        let mut all: BTreeMap<String, Box<RawValue>> =
            serde_json::from_slice(&to_json(parameters)?).map_err(invalid)?;
        for (name, value) in [
            ("lifecycleEvent", serde_json::value::to_raw_value(&event)),
            ("triggerName", serde_json::value::to_raw_value(&trigger.to_string())),
            ("authKey", serde_json::value::to_raw_value(self.key())),
        ] {
            all.insert(name.to_owned(), value.map_err(invalid)?);
        }
        let invocation = self.invoke(feed, &all, true)?;
        match invocation.outcome {
            Outcome::Succeeded => Ok(invocation),
            Outcome::Failed => Err(invocation.reply.error()),
            Outcome::Pending => Err(Error::Api(ApiError {
                status: 202,
                message: format!("The feed action {feed} has not finished"),
                code: None,
                hint: Some(format!("see `whisp activation get {}`", invocation.activation_id)),
            })),
        }
    }
}

fn is_array_result(reply: &Reply) -> bool {
    reply.is_success() && reply.text.trim_start().starts_with('[')
}

impl Invocation {
    /// Distinguishes a webhook's URL from that of a broker.
    pub(crate) const WEBHOOK_PATH: &'static str = "/api/v1/hooks/";

    /// Whether the webhook that a feed action has created, updated or read is signed, in words.
    pub fn webhook_signature(&self) -> Option<String> {
        let result: serde_json::Value = serde_json::from_str(self.result()).ok()?;
        let config = result.get("config").unwrap_or(&result);
        config["url"].as_str().filter(|url| url.contains(Self::WEBHOOK_PATH))?;
        Some(match config["signature"].as_str()? {
            "none" => "unsigned: anyone with the URL can fire it".to_owned(),
            scheme => format!("signed: requests need a {scheme} signature"),
        })
    }

    /// The JSON text of the action's result, or `{}` if there is none.
    pub fn result(&self) -> &str {
        #[derive(Deserialize)]
        struct Record<'a> {
            #[serde(borrow)]
            response: Response<'a>,
        }
        #[derive(Deserialize)]
        struct Response<'a> {
            #[serde(borrow)]
            result: &'a RawValue,
        }
        if is_array_result(&self.reply) {
            return &self.reply.text;
        }
        serde_json::from_str::<Record<'_>>(&self.reply.text).map_or("{}", |record| record.response.result.get())
    }
}
