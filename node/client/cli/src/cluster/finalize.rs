//! `whisp cluster finalize`.

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use protocol::level::FeatureLevel;
use serde_json::{Value, json};
use whisp_admin_api::{AffectedActions, Confirmation, Done, FinalizePlan};

use crate::{CliError, Target, client, confirm, print};

const PATH: &str = "/cluster/finalize";
/// Longer than the node's own timeouts, so that it can say what failed.
const TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug, clap::Args)]
pub struct Finalize {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

impl Finalize {
    pub fn run(self) -> Result<(), CliError> {
        let Self { yes, target } = self;
        let plan: FinalizePlan = client::get_within(&target, PATH, TIMEOUT)?;
        if plan.target_level < FeatureLevel::NEWEST {
            eprintln!(
                "whisp: warning: the node supports only feature level {}; to reach level {}, restart every node with \
                 this version and finalize again",
                plan.target_level,
                FeatureLevel::NEWEST
            );
        }
        // Once the level is committed, the remaining steps change nothing that needs consent.
        let is_raised = plan.level >= plan.target_level;
        // A node of an earlier release refuses this member.
        let closed_addresses = (plan.target_level >= FeatureLevel::V8).then_some(plan.closed_addresses.digest);
        let mut confirmation = Confirmation { public_actions: None, closed_addresses };
        if !is_raised {
            let (summary, can_ask) = (summary(&plan), io::stdin().is_terminal());
            if !yes && !can_ask {
                print(&target, &summary, &outcome(&plan, false))?;
                return Err(CliError::Refused("not finalized: confirm with --yes, or run this in a terminal".into()));
            }
            if !yes {
                if !confirm::ask(&format!("{summary}Finalize now?"))? {
                    return Err(CliError::Refused("not finalized: nothing was changed".to_owned()));
                }
                confirmation.public_actions = Some(plan.public_actions.digest);
            } else if !target.json {
                print(&target, &summary, &())?;
            }
        }
        let _: Done = client::post_within(&target, PATH, &confirmation, TIMEOUT)?;
        let text = format!("Finalized: the cluster is at feature level {}.", plan.target_level);
        print(&target, &text, &outcome(&plan, true))
    }
}

fn summary(plan: &FinalizePlan) -> String {
    let FinalizePlan { level, target_level, public_actions, capped_actions, tagged_actions, closed_addresses } = plan;
    let mut text = format!(
        "Finalizing raises the feature level from {level} to {target_level}. \
         It cannot be undone: older versions can no longer run in this cluster.\n"
    );
    if capped_actions.count > 0 {
        text += "These actions have the limit `instances`, which begins to cap their containers:\n";
        text += &list(capped_actions);
    }
    if tagged_actions.count > 0 {
        text += "These actions have the annotation `invoker-resources`. They begin to prefer nodes with those tags, and \
                 require them from their next update:\n";
        text += &list(tagged_actions);
    }
    if closed_addresses.count > 0 {
        text += "These addresses bypass the key or token policy of an API, and begin to answer 403. To keep one open, its \
                 owner sets `x-whisp-own-url: open` in that API:\n";
        text += &list(closed_addresses);
    }
    if public_actions.count == 0 {
        return text + "No action becomes public.\n";
    }
    text += "These actions have the annotation `web-export` and become public web actions:\n";
    text + &list(public_actions)
}

fn list(actions: &AffectedActions) -> String {
    let text: String = actions.names.iter().map(|name| format!("  {name}\n")).collect();
    match actions.count.saturating_sub(actions.names.len()) {
        0 => text,
        more => format!("{text}  and {more} more\n"),
    }
}

fn outcome(plan: &FinalizePlan, finalized: bool) -> Value {
    json!({
        "finalized": finalized,
        "previous_level": plan.level,
        "target_level": plan.target_level,
        "public_actions": plan.public_actions.names,
        "public_action_count": plan.public_actions.count,
        "capped_actions": plan.capped_actions.names,
        "capped_action_count": plan.capped_actions.count,
        "tagged_actions": plan.tagged_actions.names,
        "tagged_action_count": plan.tagged_actions.count,
        "closed_addresses": plan.closed_addresses.names,
        "closed_address_count": plan.closed_addresses.count,
    })
}
