//! `whisp action canary`.

use serde::de::DeserializeOwned;
use serde_json::json;
use whisp_public_api::bodies::{
    Received,
    versions::{CanaryDecision, CanaryEnd, CanaryRequest, CanaryStatus},
};

use super::history::{self, route};
use crate::{
    Collection, Connection, Error,
    commands::{entity::Target, table::cell},
    output::{self, bold},
};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Split invocations between the current version and a stable earlier one, or change the split
    Set {
        #[command(flatten)]
        action: Action,
        /// Percentage of invocations for the current version, from 0 to 100
        #[arg(value_name = "PERCENT", value_parser = crate::units::percentage, allow_negative_numbers = true)]
        weight: u8,
        /// The version that receives the rest [default: the one in service before the current one]
        #[arg(long, value_name = "VERSION")]
        stable: Option<String>,
    },
    /// Show the split, with errors and latency of both versions since it began
    Show(Action),
    /// End the canary and send all invocations to the current version
    Promote(Action),
    /// End the canary and roll back to the stable version
    Abort(Action),
}

#[derive(Debug, clap::Args)]
pub struct Action {
    /// The action, as [/NAMESPACE/][PACKAGE/]NAME
    name: String,
    #[command(flatten)]
    connection: Connection,
}

impl Action {
    fn target(&self) -> Result<Target, Error> {
        Target::new(&self.connection, Collection::Actions, &self.name)
    }
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Set { action, weight, stable } => {
            let (target, body) = (action.target()?, CanaryRequest { weight: weight.into(), stable });
            let reply = target.client.put(&route(&target, "canaries"), &body);
            let canary: Received<CanaryStatus> = reply.map_err(target.unable("set the canary of"))?.json()?;
            if target.json { output::json(&canary) } else { print_split(&target, &canary) }
        }
        Command::Show(action) => show(&action.target()?),
        Command::Promote(action) => {
            let target = action.target()?;
            let canary: Received<CanaryStatus> = decide(&target, CanaryDecision::Promote)?;
            if target.json {
                return output::json(&canary);
            }
            output::ok(format_args!("promoted version {} of {}", bold(&cell(&canary.candidate)), target.label()))
        }
        Command::Abort(action) => {
            let target = action.target()?;
            let before = super::deployment::history_of(&target);
            history::print_rollback(&target, &before, &decide(&target, CanaryDecision::Abort)?)
        }
    }
}

fn decide<T: DeserializeOwned>(target: &Target, decision: CanaryDecision) -> Result<T, Error> {
    let reply = target.client.post(&route(target, "canaries"), &CanaryEnd { decision });
    reply.map_err(target.unable(&format!("{} the canary of", cell(&decision))))?.json()
}

fn show(target: &Target) -> Result<(), Error> {
    let mut canary: Received<CanaryStatus> =
        target.client.get_as(&route(target, "canaries")).map_err(target.unable("get the canary of"))?;
    let mut versions = history::with_stats(target, canary.started)?;
    // The history lists the candidate and the stable version first.
    versions.truncate(2);
    if target.json {
        canary.json["versions"] = json!(versions);
        return output::json(&canary);
    }
    print_split(target, &canary)?;
    history::print(&versions)?;
    history::warn_if_off(target, &versions);
    Ok(())
}

fn print_split(target: &Target, canary: &CanaryStatus) -> Result<(), Error> {
    let (weight, candidate, stable) = (canary.weight, cell(&canary.candidate), cell(&canary.stable));
    let (action, candidate, stable) = (target.label(), bold(&candidate), bold(&stable));
    output::ok(format_args!("{action} sends {weight}% to version {candidate} and the rest to {stable}"))
}
