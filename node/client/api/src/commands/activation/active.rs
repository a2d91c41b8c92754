//! `activation active`.

use serde_json::value::RawValue;
use whisp_public_api::bodies::activations::{ActiveActivation, OrderingKey};

use super::{name_filter, ordering_keys, time};
use crate::{
    Connection, DEFAULT_NAMESPACE, Error, Name, Route,
    output::{self, bold, clean},
};

#[derive(Debug, clap::Args)]
pub struct Active {
    /// Only activations of this action
    name: Option<String>,
    /// List the ordering keys with the oldest work, and what each waits for
    #[arg(long)]
    by_key: bool,
    /// Print at most this many; 0 means 200
    #[arg(short, long, value_name = "N", default_value_t = 30)]
    limit: usize,
    /// Leave out the oldest N
    #[arg(short, long, value_name = "N", default_value_t = 0)]
    skip: usize,
    #[command(flatten)]
    connection: Connection,
}

/// `text`, followed by the current step if this is a flow.
pub(super) fn with_step(item: &ActiveActivation, text: &str) -> String {
    match item.current.as_ref().filter(|current| current.name != item.name) {
        Some(step) => format!("{text} (at {})", step.name),
        None => text.to_owned(),
    }
}

impl Active {
    pub fn run(self) -> Result<(), Error> {
        let limit = if self.limit == 0 { 200 } else { self.limit };
        if self.by_key { self.list_keys(limit) } else { self.list_activations(limit) }
    }

    fn list_keys(&self, limit: usize) -> Result<(), Error> {
        let mut route = Route::new(["namespaces", DEFAULT_NAMESPACE, "ordering-keys"]);
        if let Some(name) = &self.name {
            route = route.query("name", Name::parse(name)?.to_string());
        }
        let client = self.connection.client()?;
        let unable = |error: Error| error.context("Unable to obtain the list of ordering keys");
        if self.connection.json {
            return output::json(&client.list::<Box<RawValue>>(&route, self.skip, limit).map_err(unable)?);
        }
        let keys: Vec<OrderingKey> = client.list(&route, self.skip, limit).map_err(unable)?;
        ordering_keys::print(&keys)
    }

    fn list_activations(&self, limit: usize) -> Result<(), Error> {
        let mut route = Route::new(["namespaces", DEFAULT_NAMESPACE, "active-activations"]);
        if let Some(name) = name_filter(self.name.as_deref())? {
            route = route.query("name", name);
        }
        let client = self.connection.client()?;
        let unable = |error: Error| error.context("Unable to obtain the list of active activations");
        if self.connection.json {
            return output::json(&client.list::<Box<RawValue>>(&route, self.skip, limit).map_err(unable)?);
        }
        let items: Vec<ActiveActivation> = client.list(&route, self.skip, limit).map_err(unable)?;
        let width: usize = items.iter().map(|item| time::local(item.created).len()).max().unwrap_or(19);
        let line = |[time, id, state, name]: [&str; 4]| format!("{time:width$} {id:32} {state:7} {name}");
        output::line(&bold(&line(["Created", "Activation ID", "State", "Action"])))?;
        items.iter().try_for_each(|item| {
            let name = match (&item.waits_for, &item.map) {
                (Some(ahead), _) => format!("{} (after {}, key '{}')", item.name, ahead.activation_id, ahead.key),
                (None, Some(map)) => with_step(item, &format!("{} (map {map})", item.name)),
                (None, None) => with_step(item, &item.name),
            };
            output::line(&clean(&line([&time::local(item.created), &item.activation_id, &item.state, &name])))
        })?;
        if items.len() == limit {
            output::stderr_line(&format!(
                "The list ends after {limit} activations; --limit or --skip shows any others."
            ));
        }
        let waits = items.iter().filter_map(|item| Some((with_step(item, &item.name), item.wait_reason.as_ref()?)));
        for (name, reason) in std::collections::BTreeSet::from_iter(waits) {
            output::stderr_line(&clean(&format!("{name}: {reason}")));
        }
        Ok(())
    }
}
