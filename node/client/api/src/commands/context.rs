//! `whisp context`.

use std::fs;

use serde_json::{Value, json};

use super::{
    property,
    table::{cell, print_table},
};
use crate::{
    Connection, Error, Properties,
    connection::{HOST_VARIABLES, KEY_VARIABLES},
    contexts::{self, DEFAULT},
    output,
};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Save a host and a key under a name; without --apihost, those in effect
    #[command(
        after_help = "Examples:\n  whisp context add production --apihost https://fn.example.com --auth UUID:KEY\n  \
        whisp context add staging"
    )]
    Add(Box<Add>),
    /// List the contexts and their hosts
    List {
        /// Print the output as JSON
        #[arg(long)]
        json: bool,
    },
    /// Choose the context of later commands; `default` is ~/.wskprops
    #[command(after_help = "Examples:\n  whisp context use staging\n  whisp context use default")]
    Use(Named),
    /// Remove a context from this machine; its key stays valid
    Remove(Named),
}

#[derive(Debug, clap::Args)]
pub struct Add {
    /// Name of the context, such as production
    name: String,
    /// Replace a context of this name
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Named {
    /// Name of the context
    name: String,
    /// Print the output as JSON
    #[arg(long)]
    json: bool,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Add(arguments) => add(&arguments),
        Command::List { json } => list(json),
        Command::Use(context) => choose(&context),
        Command::Remove(context) => remove(&context),
    }
}

fn add(Add { name, force, connection }: &Add) -> Result<(), Error> {
    let path = contexts::path(name)?;
    if path.exists() && !force {
        return Err(Error::Usage(format!(
            "The context `{name}` exists; replace it with --force, or change it with `whisp property set --context {name}`"
        )));
    }
    // The key in effect is not meant for another host.
    let flags = if connection.apihost.is_some() { connection.clone() } else { settings_as_flags(connection)? };
    let mut file = Properties::empty(path);
    property::store(&mut file, &flags, None)?;
    let host = file.get("APIHOST").ok_or_else(|| Error::Usage("A context needs a host; add --apihost URL".into()))?;
    contexts::save(&file)?;
    if connection.insecure {
        output::warning("a context does not keep --insecure; trust the host's certificate with --ca-file");
    }
    if file.get("AUTH").is_none() {
        output::warning(format_args!(
            "the context has no key; run `whisp login --context {name}` or `whisp property set --context {name} --auth KEY`"
        ));
    }
    if connection.json {
        return output::json(&json!({ "name": name, "apihost": host }));
    }
    output::ok(format_args!("added context {} for {}", output::bold(name), output::clean(host)))
}

fn settings_as_flags(connection: &Connection) -> Result<Connection, Error> {
    let settings = connection.settings()?;
    Ok(Connection {
        apihost: settings.host,
        auth: settings.key.map(|(key, _)| key),
        apiversion: Some(settings.api_version),
        ca_file: settings.tls.ca_file,
        client_cert: settings.tls.client_cert,
        client_key: settings.tls.client_key,
        ..Connection::default()
    })
}

fn list(json: bool) -> Result<(), Error> {
    let active = contexts::active(None)?;
    let mut entries = Vec::new();
    for name in contexts::names()? {
        let file = Properties::load_from(contexts::path(&name)?)?;
        let is_current = active.as_ref() == Some(&name);
        entries.push(json!({ "name": name, "apihost": file.get("APIHOST"), "current": is_current }));
    }
    if json {
        return output::json(&entries);
    }
    if entries.is_empty() {
        return output::line("No contexts. Add one with `whisp context add NAME --apihost URL --auth KEY`.");
    }
    let row = |entry: &Value| {
        let current = if entry["current"] == true { "yes" } else { "no" };
        vec![cell(&entry["name"]), current.to_owned(), cell(&entry["apihost"])]
    };
    print_table(&["NAME", "CURRENT", "HOST"], entries.iter().map(row))
}

fn choose(Named { name, json }: &Named) -> Result<(), Error> {
    contexts::existing_path(name)?;
    if let Some(variable) = overriding_variable(name)? {
        return Err(Error::Usage(format!(
            "{variable} would override the context {name}; unset it, or give each command --context {name}"
        )));
    }
    contexts::set_current(name)?;
    if *json {
        return output::json(&json!({ "current": name }));
    }
    output::ok(format_args!("using context {}", output::bold(name)))
}

/// A variable with which later commands would use another host or key than the context `name` has.
fn overriding_variable(name: &str) -> Result<Option<&'static str>, Error> {
    let context = contexts::find(name)?;
    let stored = |property| context.as_ref().and_then(|file| file.get(property));
    let of_files = [(contexts::VARIABLE, Some(name)), (contexts::FILE_VARIABLE, Some(""))];
    let of_hosts = HOST_VARIABLES.map(|variable| (variable, stored("APIHOST")));
    let of_keys = KEY_VARIABLES.map(|variable| (variable, stored("AUTH")));
    let differs = |&(variable, own): &(&str, Option<&str>)| {
        Connection::default().variable(variable).zip(own).is_some_and(|(value, own)| value.trim() != own)
    };
    Ok([of_files, of_hosts, of_keys].concat().into_iter().find(differs).map(|(variable, _)| variable))
}

fn remove(Named { name, json }: &Named) -> Result<(), Error> {
    if name == DEFAULT {
        return Err(Error::Usage("The context `default` is ~/.wskprops; clear it with `whisp property unset`".into()));
    }
    let path = contexts::existing_path(name)?;
    fs::remove_file(&path).map_err(|error| Error::Failed(format!("Unable to remove '{}': {error}", path.display())))?;
    if contexts::current()? == *name {
        // It stays the current one, so that no later command goes to another host unasked.
        output::warning("that was the current context; choose another with `whisp context use NAME`");
    }
    if *json {
        return output::json(&json!({ "removed": name }));
    }
    output::ok(format_args!("removed context {}", output::bold(name)))
}
