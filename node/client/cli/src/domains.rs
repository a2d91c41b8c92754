//! `whisp domain`.

use clap::Subcommand;
use whisp_admin_api::{Domain, Done, GrantDomain, Host, ReleaseHost, RevokeDomain};

use super::{CliError, Target, client, print, table};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Give a namespace a host name for its APIs or one of its apps
    Grant {
        /// Host name, such as api.example.com
        domain: String,
        /// Namespace that gets the domain
        namespace: String,
        #[command(flatten)]
        target: Target,
    },
    /// List the granted domains
    List(Target),
    /// Take a domain from its namespace
    Revoke {
        /// Host name
        domain: String,
        #[command(flatten)]
        target: Target,
    },
    /// List the labels and domains of all apps
    Hosts(Target),
    /// Take a host name from its app, so that any namespace can claim the label
    Release {
        /// Label, or domain that is bound to an app
        host: String,
        #[command(flatten)]
        target: Target,
    },
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::Grant { domain, namespace, target } => {
            let granted: Domain = client::post(&target, "/domains/grant", &GrantDomain { domain, namespace })?;
            print(&target, &format!("{} serves the APIs of {}", granted.domain, granted.namespace), &granted)
        }
        Command::List(target) => {
            let domains: Vec<Domain> = client::get(&target, "/domains")?;
            let rows = domains.iter().map(|granted| [granted.domain.clone(), granted.namespace.to_string()]);
            let header = ["DOMAIN", "NAMESPACE"].map(String::from);
            print(&target, &table::render(std::iter::once(header).chain(rows), &[]), &domains)
        }
        Command::Revoke { domain, target } => {
            let _: Done = client::post(&target, "/domains/revoke", &RevokeDomain { domain })?;
            Ok(())
        }
        Command::Hosts(target) => {
            let hosts: Vec<Host> = client::get(&target, "/domains/hosts")?;
            let rows = hosts.iter().map(|Host { host, namespace, action, .. }| {
                [host.clone(), namespace.to_string(), action.as_deref().unwrap_or("(retired)").to_owned()]
            });
            let header = ["HOST", "NAMESPACE", "APP"].map(String::from);
            print(&target, &table::render(std::iter::once(header).chain(rows), &[]), &hosts)
        }
        Command::Release { host, target } => {
            let _: Done = client::post(&target, "/domains/release", &ReleaseHost { host })?;
            Ok(())
        }
    }
}
