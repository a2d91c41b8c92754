//! `whisp user purge`.

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use serde_json::json;
use url::form_urlencoded::byte_serialize;
use whisp_admin_api::{Leftovers, OfNamespace};

use crate::{CliError, Target, client, confirm, print};

/// Of one request. Longer than the node's own timeouts, so that it can say what failed.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, clap::Args)]
pub struct Purge {
    /// The namespace, which must have no user left
    namespace: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// List what would be removed, and remove nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
}

impl Purge {
    pub fn run(self) -> Result<(), CliError> {
        let Self { namespace, yes, dry_run, target } = self;
        let path = format!("/users/leftovers?namespace={}", byte_serialize(namespace.as_bytes()).collect::<String>());
        let found: Leftovers = client::get_within(&target, &path, TIMEOUT)?;
        let name = &found.namespace;
        if dry_run {
            let removable = if found.removable.is_empty() { "nothing".to_owned() } else { found.removable_text() };
            return print(&target, &format!("Purging {name} would remove: {removable}\n{}", kept(&found)), &found);
        }
        if !yes && !found.removable.is_empty() {
            let plan = format!("Purging {name} removes for good: {}\n{}", found.removable_text(), kept(&found));
            if !io::stdin().is_terminal() {
                print(&target, &plan, &found)?;
                return Err(CliError::Refused("not purged: confirm with --yes, or run this in a terminal".to_owned()));
            }
            if !confirm::ask(&format!("{plan}Purge now?"))? {
                return Err(CliError::Refused("not purged: nothing was changed".to_owned()));
            }
        }
        let left = remove(&target, found.clone()).inspect_err(|_| {
            eprintln!("whisp: the purge of {name} is incomplete; run the command again to continue it");
        })?;
        let summary = if found.removable.is_empty() && !left.missing_nodes.is_empty() {
            format!("The nodes that answered have nothing of {name}")
        } else if found.removable.is_empty() {
            format!("The namespace {name} has nothing to purge")
        } else {
            format!("Purged {name}: {}", found.removable_text())
        };
        let json = json!({
            "namespace": name, "removed": found.removable, "kept": left.kept, "missingNodes": left.missing_nodes,
        });
        print(&target, &format!("{summary}\n{}", kept(&left)), &json)?;
        left.missing_nodes_text().map_or(Ok(()), |missing| {
            Err(CliError::Refused(format!(
                "the purge is incomplete: {missing}; run it again once every node is back or removed"
            )))
        })
    }
}

/// Repeats the request, which works for a limited time, for as long as it makes progress.
fn remove(target: &Target, mut left: Leftovers) -> Result<Leftovers, CliError> {
    let request = OfNamespace { namespace: left.namespace.to_string() };
    while !left.removable.is_empty() {
        let after: Leftovers = client::post_within(target, "/users/purge", &request, TIMEOUT)?;
        if after.removable == left.removable {
            return Err(CliError::Refused(format!("failed to remove {}", after.removable_text())));
        }
        left = after;
    }
    Ok(left)
}

fn kept(leftovers: &Leftovers) -> String {
    if leftovers.kept.is_empty() {
        return String::new();
    }
    format!("Kept:\n  {}\n", leftovers.kept_lines().join("\n  "))
}
