//! `whisp action restart`.

use serde_json::json;
use whisp_public_api::bodies::{Received, versions::RestartedFunction};

use super::history::route;
use crate::{Collection, Connection, Error, commands::entity::Target, oldest_host, output};

#[derive(Debug, clap::Args)]
pub struct Restart {
    /// The action, as [/NAMESPACE/][PACKAGE/]NAME
    name: String,
    #[command(flatten)]
    connection: Connection,
}

impl Restart {
    pub(super) fn run(self) -> Result<(), Error> {
        let target = Target::new(&self.connection, Collection::Actions, &self.name)?;
        let reply = match target.client.post(&route(&target, "restarts"), &json!({})) {
            // The action exists, so the route does not.
            Err(error)
                if error.is_not_found()
                    && target.client.get(&route(&target, "actions").query("code", false)).is_ok() =>
            {
                return Err(Error::Failed(oldest_host::needed_for("Restarting an action")));
            }
            reply => reply.map_err(target.unable("restart"))?,
        };
        let restarted: Received<RestartedFunction> = reply.json()?;
        if target.json {
            return output::json(&restarted);
        }
        let containers = match restarted.containers {
            0 => "no containers".to_owned(),
            1 => "1 container".to_owned(),
            count => format!("{count} containers"),
        };
        output::ok(format_args!("restarted {}, which had {containers}", target.label()))
    }
}
