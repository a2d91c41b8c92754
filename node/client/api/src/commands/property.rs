//! `whisp property`.

use std::{
    collections::BTreeMap,
    path::{self, Path, PathBuf},
};

use clap::Arg;
use serde_json::{Value, json};

use super::login;
use crate::{
    Connection, DEFAULT_NAMESPACE, DEVELOPMENT_KEY, Error, HostList, Properties, Route,
    client::transport,
    output::{self, bold},
    platform,
};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Store the given connection flags in ~/.wskprops, or in the file that WSK_CONFIG_FILE names
    #[command(after_help = "Example:\n  whisp property set --apihost https://fn.example.com --auth UUID:KEY")]
    Set {
        /// Namespace for other tools that read the file; whisp uses the key's
        #[arg(long)]
        namespace: Option<String>,
        /// Replace another key, of which the file may have the only copy
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Remove the named properties from the file
    #[command(mut_args(optional_value))]
    Unset {
        /// The namespace for other tools
        #[arg(long)]
        namespace: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Print the settings in effect: all of them, or those named by flags without a value
    #[command(mut_args(optional_value))]
    Get(Get),
}

#[derive(Debug, clap::Args)]
pub struct Get {
    /// Print everything
    #[arg(long)]
    all: bool,
    /// The key's namespace
    #[arg(long)]
    namespace: bool,
    /// The version of this program
    #[arg(long)]
    cliversion: bool,
    /// The host's build date
    #[arg(long)]
    apibuild: bool,
    /// The host's build number
    #[arg(long)]
    apibuildno: bool,
    /// raw prints values without their labels
    #[arg(short, long, value_name = "FORMAT", default_value = "std", value_parser = ["std", "raw"])]
    output: String,
    #[command(flatten)]
    connection: Connection,
}

/// Lets `--auth` and its relatives name a property. Such a flag has the empty value, which overrides nothing.
fn optional_value(argument: Arg) -> Arg {
    let help = match argument.get_long() {
        Some("apihost") => "The API host",
        Some("auth") => "The key",
        Some("apiversion") => "The API version",
        Some("ca-file") => "The file of CA certificates",
        Some("cert") => "The client certificate's file",
        Some("key") => "The file of the client certificate's private key",
        _ => return argument,
    };
    argument.num_args(0..=1).default_missing_value("").help(help)
}

/// A setting that the file can hold.
struct Property {
    /// The flag that sets it, without dashes.
    flag: &'static str,
    /// Its name in the file.
    name: &'static str,
    label: &'static str,
    /// The flag's value, which is empty if the flag only names the property.
    given: Option<String>,
}

fn properties(connection: &Connection, namespace: Option<String>) -> [Property; 7] {
    let property = |flag, name, label, given: Option<String>| Property { flag, name, label, given };
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    [
        property("cert", "CERT", "client cert", path(&connection.client_cert)),
        property("key", "KEY", "client key", path(&connection.client_key)),
        property("auth", "AUTH", "whisk auth", connection.auth.clone()),
        property("apihost", "APIHOST", "whisk API host", connection.apihost.clone()),
        property("apiversion", "APIVERSION", "whisk API version", connection.apiversion.clone()),
        property("namespace", "NAMESPACE", "whisk namespace", namespace),
        property("ca-file", "CA_FILE", "CA file", path(&connection.ca_file)),
    ]
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Set { namespace, force, connection } => set(&connection, namespace, force),
        Command::Unset { namespace, connection } => unset(&connection, namespace.then(String::new)),
        Command::Get(get) => get.run(),
    }
}

fn set(connection: &Connection, namespace: Option<String>, force: bool) -> Result<(), Error> {
    let mut file = connection.properties()?;
    let is_replaceable = |key: &&str| *key == DEVELOPMENT_KEY || login::signed_in_key(&file).is_some();
    let old_key = file.get("AUTH").filter(|key| !is_replaceable(key)).map(str::to_owned);
    let changes = store(&mut file, connection, namespace)?;
    if old_key.is_some_and(|old| file.get("AUTH") != Some(&old)) && !force && !platform::is_wsk() {
        return Err(Error::Usage(format!(
            "{} has another key, which would be lost; replace it with --force, or keep both with `whisp context add NAME \
             --apihost URL --auth KEY`",
            file.path().unwrap_or(Path::new("The file")).display()
        )));
    }
    save(&file, connection, &changes)
}

/// Sets the given flags in `file`, without saving it. Returns each flag with a message.
pub(super) fn store(
    file: &mut Properties,
    connection: &Connection,
    namespace: Option<String>,
) -> Result<Vec<(&'static str, String)>, Error> {
    let mut changes = Vec::new();
    for Property { flag, name, label, given } in properties(connection, namespace) {
        let Some(value) = given.as_deref().map(str::trim).filter(|value| !value.is_empty()) else { continue };
        let value = checked(flag, value)?;
        file.set(name, &value)?;
        changes.push(match flag {
            "auth" | "cert" | "key" => {
                (flag, format!("{label} set. Run '{} property get --{flag}' to see the new value.", program()))
            }
            _ => (flag, format!("{label} set to {}", bold(&value))),
        });
    }
    Ok(changes)
}

/// The command that the user typed, which is `wsk` through a link of that name.
pub(super) fn program() -> &'static str {
    let is_wsk = std::env::args_os().next().is_some_and(|program| platform::is_invoked_as(&program, "wsk"));
    if is_wsk { "wsk" } else { "whisp" }
}

/// The value to store for `flag`.
fn checked(flag: &str, value: &str) -> Result<String, Error> {
    match flag {
        "apihost" => {
            let urls = HostList::parse(value)?;
            if urls.iter().any(|url| url.scheme() == "http" && !transport::is_loopback(url)) {
                output::warning("with http:// the key crosses the network unencrypted; prefer https://");
            }
        }
        "auth" if !value.contains(':') => output::warning("a key has the form UUID:KEY, and this one has no colon"),
        "ca-file" | "cert" | "key" => {
            let path = Path::new(value);
            if flag == "ca-file" {
                transport::roots(path)?;
            }
            // Later commands run in other directories.
            return Ok(path::absolute(path).map_err(|error| Error::unreadable(path, &error))?.display().to_string());
        }
        _ => {}
    }
    Ok(value.to_owned())
}

fn unset(connection: &Connection, namespace: Option<String>) -> Result<(), Error> {
    let mut file = connection.properties()?;
    let mut changes = Vec::new();
    for Property { flag, name, label, given } in properties(connection, namespace) {
        if given.as_deref() == Some("") {
            file.unset(name);
            let note = if flag == "apiversion" { "; the default value of v1 will be used" } else { "" };
            changes.push((flag, format!("{label} unset{note}.")));
        }
    }
    save(&file, connection, &changes)
}

/// `changes` has a flag and a message for each changed property.
fn save(file: &Properties, connection: &Connection, changes: &[(&str, String)]) -> Result<(), Error> {
    if changes.is_empty() {
        output::warning("nothing changed; name a property with a flag such as --apihost or --auth");
    } else {
        file.save()?;
    }
    if connection.json {
        let flags: Vec<&str> = changes.iter().map(|(flag, _)| *flag).collect();
        return output::json(&json!({ "file": file.path().map(Path::to_string_lossy), "changed": flags }));
    }
    changes.iter().try_for_each(|(_, message)| output::ok(message))
}

impl Get {
    /// The key that is sent when none is set, if the host accepts it.
    fn development_key(&self) -> Option<String> {
        let client = self.connection.client().ok().filter(|_| program() != "wsk")?;
        client.namespace().is_ok().then(|| client.key().to_owned())
    }

    fn run(self) -> Result<(), Error> {
        let own = [
            ("namespace", self.namespace),
            ("cliversion", self.cliversion),
            ("apibuild", self.apibuild),
            ("apibuildno", self.apibuildno),
        ];
        let stored = properties(&self.connection, None).map(|it| (it.flag, it.given.as_deref() == Some("")));
        let named: Vec<&str> = own.into_iter().chain(stored).filter(|it| it.1).map(|it| it.0).collect();
        let all = self.all || named.is_empty();
        let is_raw = self.output.eq_ignore_ascii_case("raw");
        if all && is_raw {
            return Err(Error::Failed("--output raw needs a property, such as --apihost".to_owned()));
        }
        let is_wanted = |flag| all || named.contains(&flag);

        let settings = self.connection.settings()?;
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        // Like wsk, fall back to `_`: this command must work while the host is down.
        let namespace = is_wanted("namespace").then(|| self.connection.client()?.namespace()).and_then(Result::ok);
        let info = if is_wanted("apibuild") || is_wanted("apibuildno") {
            self.connection.anonymous_client().and_then(|client| client.get(&Route::default()))
        } else {
            Ok(Value::Null)
        };
        let build = |member| info.as_ref().ok().and_then(|info| info.get(member)?.as_str()).unwrap_or("Unknown").into();
        let saved_key = settings.key.as_ref().map(|(key, _)| key.clone());
        let mut key = saved_key.or_else(|| is_wanted("auth").then(|| self.development_key())?).unwrap_or_default();
        if super::table::is_interactive() && !self.connection.json && !named.contains(&"auth") && !key.is_empty() {
            key = format!("{}:... (--auth prints the whole key)", key.split_once(':').unwrap_or_default().0);
        }
        let mut rows: Vec<(&str, &str, String)> = vec![
            ("apihost", "whisk API host\t\t", settings.host().to_owned()),
            ("auth", "whisk auth\t\t", key),
            ("namespace", "whisk namespace\t\t", namespace.unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned())),
            ("cert", "client cert\t\t", path(&settings.tls.client_cert)),
            ("key", "Client key\t\t", path(&settings.tls.client_key)),
            ("apiversion", "whisk API version\t", settings.api_version.clone()),
            ("cliversion", "whisk CLI version\t", env!("CARGO_PKG_VERSION").to_owned()),
            ("apibuild", "whisk API build\t\t", build("build")),
            ("apibuildno", "whisk API build number\t", build("buildno")),
        ];
        if settings.tls.ca_file.is_some() || named.contains(&"ca-file") {
            rows.push(("ca-file", "CA file\t\t\t", path(&settings.tls.ca_file)));
        }
        rows.retain(|(flag, ..)| all || named.contains(flag));

        if self.connection.json {
            output::json(&BTreeMap::from_iter(rows.iter().map(|(flag, _, value)| (flag, value))))?;
        } else {
            for (_, label, value) in &rows {
                output::line(&format!("{}{}", if is_raw { "" } else { label }, bold(value)))?;
            }
        }
        info.map(drop).map_err(|error| error.context("Unable to obtain API build information"))
    }
}
