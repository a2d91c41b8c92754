//! `whisp domain`.

use clap::Subcommand;

use super::{CliError, Target, client, print, table};
use crate::admin::{
    Done,
    domains::{Domain, GrantDomain, RevokeDomain},
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Serve a namespace's APIs, and nothing else, on a host name
    Grant {
        /// Host name, such as api.example.com
        domain: String,
        /// Namespace whose APIs the domain serves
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
    }
}
