//! `whisp admin-token`.

use clap::Subcommand;
use serde_json::json;
use whisp_admin_api::{AdminTokenInfo, CreatedToken, Done, NewToken, WhichToken};
use whisp_base::units::HumanDuration;

use super::{CliError, Target, client, print, table};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a token with full access to the cluster, and print it once
    Create {
        /// Who or what uses the token, as shown in the audit log
        name: String,
        /// Lifetime, such as 12h or 90d [default: unlimited]
        #[arg(long, value_name = "DURATION")]
        expires_in: Option<HumanDuration>,
        #[command(flatten)]
        target: Target,
    },
    /// List the tokens, without their secrets
    List(Target),
    /// Revoke a token on all nodes
    Revoke {
        /// The token's name
        name: String,
        #[command(flatten)]
        target: Target,
    },
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::Create { name, expires_in, target } => {
            let expires_in_ms = expires_in.map(|lifetime| lifetime.0.as_millis().try_into().unwrap_or(u64::MAX));
            let created: CreatedToken =
                client::post(&target, "/admin-tokens/create", &NewToken { name, expires_in_ms })?;
            print(&target, &created.token, &created)
        }
        Command::List(target) => {
            let tokens: Vec<AdminTokenInfo> = client::get(&target, "/admin-tokens")?;
            let mut rows = vec![["NAME", "CREATED", "BY", "EXPIRES"].map(String::from)];
            rows.extend(tokens.iter().map(|token| {
                let expires = token.expires_ms.map_or_else(|| "never".to_owned(), time);
                [token.name.clone(), time(token.created_ms), token.created_by.clone(), expires]
            }));
            print(&target, &table::render(rows, &[]), &tokens)
        }
        Command::Revoke { name, target } => {
            let json = json!({ "revoked": name });
            let _: Done = client::post(&target, "/admin-tokens/revoke", &WhichToken { name })?;
            print(&target, "Token revoked", &json)
        }
    }
}

pub(super) fn time(unix_ms: u64) -> String {
    let time = jiff::Timestamp::from_second((unix_ms / 1000).cast_signed());
    time.map_or_else(|_| unix_ms.to_string(), |time| time.to_string())
}
