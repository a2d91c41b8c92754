//! `whisp tls`.

use clap::Subcommand;
use serde_json::json;
use whisp_admin_api::{Authority, Done, Renew};

use super::{CliError, Target, client, print};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print the certificate of the cluster's own CA, for clients to trust
    Ca(Target),
    /// Order a domain's ACME certificate now, instead of at its renewal or next retry
    Renew {
        /// A domain in tls.acme.domains, a granted domain, or the full name of an app's label
        domain: String,
        #[command(flatten)]
        target: Target,
    },
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::Ca(target) => {
            let authority: Authority = client::get(&target, "/tls/ca")?;
            print(&target, &authority.certificate, &authority)
        }
        Command::Renew { domain, target } => {
            let json = json!({ "scheduled": domain });
            let _: Done = client::post(&target, "/tls/renew", &Renew { domain })?;
            print(&target, "Order scheduled; `whisp status` shows its outcome", &json)
        }
    }
}
