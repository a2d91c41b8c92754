//! `whisp secret`.

mod check;

use std::{
    io::{self, IsTerminal, Read},
    path::{Path, PathBuf},
};

use whisp_client::{
    Client, Connection, DEFAULT_NAMESPACE, Error,
    commands::table::{cell, print_table, time_cell},
    dependents::{Findings, Safeguard},
    output::{self, bold},
    platform::{self, HiddenInput},
    secrets::{self, parse_name},
    text,
};
use whisp_public_api::bodies::{
    Received,
    dependents::{Change, DependentsQuery, Effect, Kind},
    team::{SecretInfo, SecretValue},
};

use self::check::CheckFlags;
use crate::dotenv;

/// The host's limit, so that an import is refused before it sets anything.
const MAX_VALUE_BYTES: usize = 16 << 10;

/// The subcommands of `whisp secret`.
#[derive(clap::Subcommand)]
pub enum SecretCommand {
    /// Create or replace a secret, with the value from standard input or a prompt
    #[command(
        after_help = "Examples:\n  whisp secret set DB_PASSWORD\n  whisp secret set TLS_KEY < key.pem\n  whisp secret set DATABASE_URL --force"
    )]
    Set {
        /// Its name, which is also that of its environment variable
        name: String,
        // Accepted only so that the parser does not print a value that was typed here.
        #[arg(hide = true)]
        value: Vec<String>,
        #[command(flatten)]
        check: CheckFlags,
        #[command(flatten)]
        connection: Connection,
    },
    /// Create or replace a secret for each NAME=VALUE line of a file
    Import {
        /// A file such as .env
        file: PathBuf,
        #[command(flatten)]
        check: CheckFlags,
        #[command(flatten)]
        connection: Connection,
    },
    /// List the names of the secrets; their values cannot be read
    List {
        #[command(flatten)]
        connection: Connection,
    },
    /// Delete a secret
    Delete {
        /// Its name
        #[arg(value_parser = parse_name)]
        name: String,
        /// Also if actions, apps or feeds use it, which then fail
        #[arg(long)]
        force: bool,
        /// Show what uses it, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        connection: Connection,
    },
}

impl SecretCommand {
    /// # Errors
    /// The caller reports it, and exits with its code.
    pub fn run(self) -> Result<(), Error> {
        match self {
            Self::Set { name, value, check, connection } => {
                if !value.is_empty() || name.contains('=') {
                    return Err(Error::Usage(
                        "Give only the name. The value comes from standard input or a prompt, which keeps it out of \
                         the shell's history"
                            .to_owned(),
                    ));
                }
                let (name, client) =
                    (parse_name(&name).map_err(|cause| Error::Usage(cause.to_owned()))?, connection.client()?);
                // Fails before the prompt if the key or the host is wrong.
                secrets::names(&client)?;
                let value = read_value(&name)?;
                check.approve(&client, &[(name.as_str(), value.as_str())].into())?;
                let stored = set(&client, &name, &value)?;
                report(&connection, &stored, "set", &name)
            }
            Self::Import { file, check, connection } => import(&file, &check, &connection),
            Self::List { connection } => {
                let listed = connection.client()?.get_as::<Vec<Received<SecretInfo>>>(&secrets::route());
                let listed = listed.map_err(|error| error.context("Unable to list the secrets"))?;
                let row = |secret: &Received<SecretInfo>| vec![cell(&secret.name), time_cell(secret.updated)];
                if connection.json {
                    output::json(&listed)
                } else {
                    print_table(&["NAME", "UPDATED"], listed.iter().map(row))
                }
            }
            Self::Delete { name, force, dry_run: true, connection } => preview_deletion(&name, force, &connection),
            // The host itself refuses to delete a secret that is in use.
            Self::Delete { name, force, dry_run: false, connection } => {
                let deleted = connection.client()?.delete(&secrets::route().join(&name).query("force", force));
                let meant = || whisp_client::commands::suggest::among(&connection.client().ok()?, "secrets", &name);
                let deleted = deleted.map_err(|error| whisp_client::commands::suggest::add_to(error, meant));
                let deleted = deleted.map_err(|error| error.context(format!("Unable to delete secret {name}")))?;
                report(&connection, &deleted.json()?, "deleted", &name)
            }
        }
    }
}

fn preview_deletion(name: &str, force: bool, connection: &Connection) -> Result<(), Error> {
    let client = connection.client()?;
    if !secrets::names(&client)?.contains(name) {
        return Err(Error::Failed(format!("There is no secret {name}; see `whisp secret list`")));
    }
    let query = DependentsQuery { project: None, changes: vec![Change::new(Kind::Secret, name, Effect::Delete)] };
    let findings = Findings::ask(&client, DEFAULT_NAMESPACE, &query)?;
    Safeguard { dry_run: true, force }.decide(&findings, &format!("delete secret {name}"), connection.json).map(drop)
}

fn report(connection: &Connection, secret: &Received<SecretInfo>, verb: &str, name: &str) -> Result<(), Error> {
    if connection.json { output::json(secret) } else { output::ok(format_args!("{verb} secret {}", bold(name))) }
}

/// The host need not try the apps, because [`CheckFlags::approve`] has decided for all of the command's values together.
fn set(client: &Client, name: &str, value: &str) -> Result<Received<SecretInfo>, Error> {
    let route = secrets::route().join(name).query("force", true);
    let stored = client.put(&route, &SecretValue { value: value.to_owned() });
    stored.map_err(|error| error.context(format!("Unable to set secret {name}")))?.json()
}

fn import(file: &Path, check: &CheckFlags, connection: &Connection) -> Result<(), Error> {
    let variables = dotenv::read(file).map_err(Error::Usage)?;
    let is_refused =
        |name: &str, value: &str| name.starts_with("__") || value.len() > MAX_VALUE_BYTES || value.contains('\0');
    if let Some((name, _)) = variables.iter().find(|(name, value)| is_refused(name, value)) {
        return Err(Error::Usage(format!(
            "{name} cannot be a secret: names do not start with `__`, and values are text of up to {MAX_VALUE_BYTES} bytes"
        )));
    }
    if variables.is_empty() {
        return Err(Error::Usage(format!("File '{}' sets no variable", file.display())));
    }
    let (client, mut stored) = (connection.client()?, Vec::new());
    secrets::names(&client)?;
    check.approve(&client, &variables.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect())?;
    for (name, value) in &variables {
        stored.push(set(&client, name, value)?);
        if !connection.json {
            output::ok(format_args!("set secret {}", bold(name)))?;
        }
    }
    if connection.json { output::json(&stored) } else { Ok(()) }
}

fn read_value(name: &str) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let read = match io::stdin().is_terminal() {
        true => prompt(name).map(|line| bytes = line),
        // UTF-16 takes twice the space.
        false => io::stdin().take(4 * MAX_VALUE_BYTES as u64).read_to_end(&mut bytes).map(drop),
    };
    read.map_err(|error| Error::Failed(format!("Unable to read the value: {error}")))?;
    let text = text::decode(&bytes)
        .map_err(|_| Error::Usage("The value is not UTF-8 text; encode it as base64".to_owned()))?;
    match without_added_line_ending(&text) {
        // More likely a script's unset variable than a wish.
        "" => Err(Error::Usage("The value is empty".to_owned())),
        value if value.len() > MAX_VALUE_BYTES => {
            Err(Error::Usage(format!("The value exceeds {MAX_VALUE_BYTES} bytes")))
        }
        value => Ok(value.to_owned()),
    }
}

/// `echo` and editors end a single line with a line ending. Several lines are a file, such as an SSH key, which needs it.
fn without_added_line_ending(text: &str) -> &str {
    let line = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text);
    if line.trim_end().contains('\n') { text } else { line }
}

fn prompt(name: &str) -> io::Result<Vec<u8>> {
    match platform::prompt_hidden(&format!("Value of {name}: "))? {
        HiddenInput::Line(line) => Ok(line),
        HiddenInput::Cancelled => Err(io::Error::other("the prompt was cancelled")),
        HiddenInput::TooLong => {
            Err(io::Error::other(format!("it is long or has several lines, so use `whisp secret set {name} < FILE`")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_loses_its_line_ending() {
        for (text, value) in [("a\n", "a"), ("a\r\n", "a"), ("a\n\n", "a\n"), ("a\nb\n", "a\nb\n"), ("a\nb", "a\nb")] {
            assert_eq!(without_added_line_ending(text), value);
        }
    }
}
