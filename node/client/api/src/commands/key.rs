//! `whisp key`: the named keys of the key's namespace.

use whisp_public_api::bodies::{
    Received,
    team::{IssuedKey, KeyInfo, NewKey, RevokedKey},
};

use super::{
    activation::time::{ago, parse_duration},
    table::{cell, print_table, time_cell},
};
use crate::{ApiError, Connection, DEFAULT_NAMESPACE, Error, Route, output};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a key and print it; it cannot be shown again
    Create {
        /// Who or what will use the key, such as ci or ada@example.com
        #[arg(value_parser = parse_name)]
        name: String,
        /// What the key may do; each role includes those before it
        #[arg(long)]
        role: Role,
        /// Lifetime, such as 12h or 90d [default: unlimited]
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        expires_in: Option<u64>,
        #[command(flatten)]
        connection: Connection,
    },
    /// List the named keys with their roles and last use
    List(Connection),
    /// Revoke a key, or all sign-ins of a person
    Revoke {
        /// Name of the key, from `key list`
        #[arg(value_parser = parse_name, required_unless_present = "person")]
        name: Option<String>,
        /// Revoke every sign-in of this person, as the USER column of `key list` names them
        #[arg(long, conflicts_with = "name")]
        person: Option<String>,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum Role {
    /// Read entities and logs, without parameter values or results
    Viewer,
    /// Invoke actions, fire triggers and read results
    Invoker,
    /// Read and change everything except keys
    Deployer,
    /// Manage keys
    Owner,
}

impl From<Role> for whisp_public_api::Role {
    fn from(role: Role) -> Self {
        match role {
            Role::Viewer => Self::Viewer,
            Role::Invoker => Self::Invoker,
            Role::Deployer => Self::Deployer,
            Role::Owner => Self::Owner,
        }
    }
}

/// Keeps `..` out of the request's path. The server checks the rest.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let begins_well = text.starts_with(|first: char| first.is_ascii_alphanumeric());
    begins_well.then(|| text.to_owned()).ok_or("a key's name begins with a letter or digit")
}

pub fn run(command: Command) -> Result<(), Error> {
    let route = keys_route();
    match command {
        Command::Create { name, role, expires_in, connection } => {
            let new = NewKey { name, role: role.into(), expires_in_ms: expires_in };
            let created = connection.client()?.post(&route, &new);
            let key: Received<IssuedKey> =
                created.map_err(|error| failed("Unable to create the key", error))?.json()?;
            key.warnings.iter().for_each(|warning| output::warning(cell(warning)));
            if connection.json { output::json(&key) } else { output::line(&cell(&key.key)) }
        }
        Command::List(connection) => {
            let keys = connection.client()?.get_as(&route);
            let keys: Vec<Received<KeyInfo>> = keys.map_err(|error| failed("Unable to list the keys", error))?;
            if connection.json {
                return output::json(&keys);
            }
            print_table(&["NAME", "ROLE", "USER", "CREATED", "EXPIRES", "LAST USED"], keys.iter().map(row))
        }
        Command::Revoke { name: Some(name), connection, .. } => {
            let key = match connection.client()?.delete(&route.join(&name)) {
                Err(Error::Api(error)) if error.status == 404 => Err(Error::Api(ApiError {
                    hint: Some("to revoke a person's sign-ins, use --person".into()),
                    ..error
                })),
                other => other,
            };
            let key: Received<RevokedKey> = key.map_err(|error| error.context("Unable to revoke the key"))?.json()?;
            if connection.json { output::json(&key) } else { output::ok(format_args!("revoked key {name}")) }
        }
        Command::Revoke { name: None, person, connection } => revoke_sign_ins(&connection, &person.unwrap_or_default()),
    }
}

fn keys_route() -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, "keys"])
}

fn revoke_sign_ins(connection: &Connection, person: &str) -> Result<(), Error> {
    let client = connection.client()?;
    let keys: Vec<Received<KeyInfo>> =
        client.get_as(&keys_route()).map_err(|error| failed("Unable to list the keys", error))?;
    if keys.iter().any(|key| key.name == person) {
        output::warning(format_args!("the key named {person} stays; revoke it with `whisp key revoke {person}`"));
    }
    // Providers vary the case of an address. Other names, such as ids, may differ only by case.
    let is_person = |name: &str| name == person || (person.contains('@') && name.eq_ignore_ascii_case(person));
    let mut sign_ins: Vec<_> = keys.iter().filter(|key| key.person.as_deref().is_some_and(is_person)).collect();
    if sign_ins.is_empty() {
        return Err(Error::Failed(format!("'{person}' has no sign-in in this namespace; see `whisp key list`")));
    }
    // The caller's own key goes last, because the other requests need it.
    sign_ins.sort_by_key(|key| Some(key.uuid.as_str()) == client.key().split(':').next());
    let mut revoked: Vec<Received<RevokedKey>> = Vec::new();
    for name in sign_ins.iter().map(|key| cell(&key.name)) {
        match client.delete(&keys_route().join(&name)) {
            Ok(response) => revoked.push(response.json()?),
            // It has ended meanwhile.
            Err(error) if error.is_not_found() => {}
            Err(error) => {
                return Err(error.context(format_args!(
                    "Revoked only {} of {} sign-ins",
                    revoked.len(),
                    sign_ins.len()
                )));
            }
        }
    }
    if connection.json {
        return output::json(&revoked);
    }
    output::ok(format_args!("revoked {} of {person}", output::counted(revoked.len(), "sign-in")))
}

fn failed(context: &str, error: Error) -> Error {
    if error.is_not_found() {
        return error.context(format_args!("{context}, because this server has no named keys"));
    }
    error.context(context)
}

fn row(key: &Received<KeyInfo>) -> Vec<String> {
    let time = |unix_ms: Option<u64>| unix_ms.map_or_else(|| "never".to_owned(), time_cell);
    let has_expired = key.expires.is_some_and(|expires| expires <= ago(0));
    let expires = if has_expired { "expired".to_owned() } else { time(key.expires) };
    let user = cell(key.person.as_ref().unwrap_or(&key.subject));
    vec![cell(&key.name), cell(&key.role), user, time_cell(key.created), expires, time(key.last_used)]
}
