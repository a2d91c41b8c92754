//! `activation active|cancel`.

use serde::Deserialize;
use serde_json::{json, value::RawValue};

use super::{name_filter, record, time};
use crate::{
    ApiError, Connection, DEFAULT_NAMESPACE, Error, Route,
    output::{self, bold, clean},
};

#[derive(Debug, clap::Args)]
pub struct Active {
    /// Only activations of this action
    name: Option<String>,
    /// Print at most this many; 0 means 200
    #[arg(short, long, value_name = "N", default_value_t = 30)]
    limit: usize,
    /// Leave out the oldest N
    #[arg(short, long, value_name = "N", default_value_t = 0)]
    skip: usize,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Cancel {
    /// ID of the activation; that of a step cancels its sequence or composition
    #[arg(value_parser = parse_id)]
    id: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Item {
    activation_id: String,
    name: String,
    state: String,
    created: u64,
    current: Option<Current>,
}

#[derive(Deserialize)]
struct Current {
    name: String,
}

impl Active {
    pub fn run(self) -> Result<(), Error> {
        let mut route = Route::new(["namespaces", DEFAULT_NAMESPACE, "active-activations"]);
        if let Some(name) = name_filter(self.name.as_deref())? {
            route = route.query("name", name);
        }
        let (client, limit) = (self.connection.client()?, if self.limit == 0 { 200 } else { self.limit });
        let unable = |error: Error| error.context("Unable to obtain the list of active activations");
        if self.connection.json {
            return output::json(&client.list::<Box<RawValue>>(&route, self.skip, limit).map_err(unable)?);
        }
        let items: Vec<Item> = client.list(&route, self.skip, limit).map_err(unable)?;
        let line = |[time, id, state, name]: [&str; 4]| format!("{time:19} {id:32} {state:7} {name}");
        output::line(&bold(&line(["Created", "Activation ID", "State", "Action"])))?;
        items.iter().try_for_each(|item| {
            let name = match item.current.as_ref().filter(|current| current.name != item.name) {
                Some(step) => format!("{} (at {})", item.name, step.name),
                None => item.name.clone(),
            };
            output::line(&clean(&line([&time::local(item.created), &item.activation_id, &item.state, &name])))
        })
    }
}

impl Cancel {
    pub fn run(self) -> Result<(), Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Cancelled {
            activation_id: String,
            confirmed: bool,
        }
        let route = record::route().join(&self.id).join("cancel");
        let reply = self.connection.client()?.post(&route, &json!({})).map_err(|mut error| {
            if let Error::Api(error @ ApiError { status: 404, .. }) = &mut error {
                error.hint = Some("`whisp activation active` shows queued and running activations".to_owned());
            }
            error.context(format!("Unable to cancel activation '{}'", self.id))
        })?;
        if self.connection.json {
            return output::line(&output::pretty(&reply.text));
        }
        let Cancelled { activation_id, confirmed } = reply.json()?;
        let done = if confirmed { "cancelled" } else { "requested the cancellation of" };
        output::ok(format_args!("{done} activation {}", bold(&activation_id)))
    }
}

fn parse_id(text: &str) -> Result<String, &'static str> {
    let id = text.trim().to_ascii_lowercase();
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then_some(id).ok_or("expected 32 hexadecimal digits; see `whisp activation active`")
}
