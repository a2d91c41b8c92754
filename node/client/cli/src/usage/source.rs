//! Where a usage report comes from: the admin API, or the API of a key's namespace.

use clap::{ArgMatches, Args, Command, FromArgMatches, error::ErrorKind, parser::ValueSource};
use whisp_admin_api::UsageReport;
use whisp_client::{Connection, DEFAULT_NAMESPACE, Error, Route, destination::Destination, output};

use crate::{
    CliError, Target, client,
    context_flag::{OF_STAGE, STAGE_ALIAS},
    server,
};

/// The IDs of the flags that only one of the two APIs takes.
const KEY_FLAGS: [&str; 6] = ["apihost", "auth", "insecure", "context", OF_STAGE, STAGE_ALIAS];
const ADMIN_FLAGS: [&str; 3] = ["data_dir", "url", "token_file"];

type Parameters = [(&'static str, String)];

#[derive(Debug)]
pub enum Source {
    Admin(Target),
    Key(Box<Connection>),
    /// Nothing selects either, so it is the node on this machine if that answers, and else the saved key.
    Any(Target),
}

impl Source {
    pub fn wants_json(&self) -> bool {
        match self {
            Self::Admin(target) | Self::Any(target) => target.json,
            Self::Key(connection) => connection.json,
        }
    }

    pub fn report(&self, namespace: Option<&str>, parameters: &Parameters) -> Result<UsageReport, CliError> {
        let target = match self {
            Self::Admin(target) => return as_admin(target, namespace, parameters),
            Self::Key(connection) => return with_key(connection, namespace, parameters).map_err(failure),
            Self::Any(target) => target,
        };
        let no_node = match as_admin(target, namespace, parameters) {
            Err(error) if matches!(error, CliError::NoNode(_)) || server::installed().is_none() => error,
            answered => return answered,
        };
        let connection = Connection::default();
        if Destination::of(&connection).map_err(failure)?.key.is_none() {
            return Err(no_node);
        }
        // An operator must not take one namespace for the whole cluster.
        if server::installed().is_some() && target.data_dir.exists() {
            eprintln!("whisp: warning: this report covers only the namespace of your key ({no_node})");
        }
        with_key(&connection, namespace, parameters).map_err(failure)
    }
}

fn as_admin(target: &Target, namespace: Option<&str>, parameters: &Parameters) -> Result<UsageReport, CliError> {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(namespace.map(|name| ("namespace", name))).extend_pairs(parameters);
    client::get(target, &format!("/usage?{}", query.finish()))
}

fn with_key(connection: &Connection, namespace: Option<&str>, parameters: &Parameters) -> Result<UsageReport, Error> {
    let route = Route::new(["namespaces", namespace.unwrap_or(DEFAULT_NAMESPACE), "usage"]);
    connection.client()?.get_as(&parameters.iter().fold(route, |route, (name, value)| route.query(name, value)))
}

/// Keeps the exit codes of an admin command.
fn failure(error: Error) -> CliError {
    let text = output::advice(&error);
    match error {
        Error::Unreachable(_) => CliError::NoNode(text),
        Error::Usage(_) => CliError::Usage(text),
        _ => CliError::Refused(text),
    }
}

impl FromArgMatches for Source {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_flag = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        let has_any = |ids: &[&str]| matches.ids().any(|id| ids.contains(&id.as_str()) && is_flag(id.as_str()));
        if !has_any(&KEY_FLAGS) {
            let target = Target::from_arg_matches(matches)?;
            let is_selected = target.remote.is_some() || matches.contains_id("data_dir");
            return Ok(if is_selected { Self::Admin(target) } else { Self::Any(target) });
        }
        if has_any(&ADMIN_FLAGS) {
            let message = "--data-dir, --url and --token-file cannot be combined with the flags for a host and a key";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
        }
        Ok(Self::Key(Box::new(Connection {
            json: matches.get_flag("json"),
            apihost: matches.get_one("apihost").cloned(),
            auth: matches.get_one("auth").cloned(),
            ca_file: matches.get_one("ca_file").cloned(),
            insecure: matches.get_flag("insecure"),
            context: matches.get_one("context").cloned(),
            context_of_stage: matches.get_one(OF_STAGE).cloned(),
            ..Connection::default()
        })))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|updated| *self = updated)
    }
}

impl Args for Source {
    fn augment_args(command: Command) -> Command {
        let connection = Connection::augment_args(Command::new("connection"));
        let flags = connection.get_arguments().filter(|flag| KEY_FLAGS.contains(&flag.get_id().as_str()));
        Target::augment_args(command).args(flags)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
