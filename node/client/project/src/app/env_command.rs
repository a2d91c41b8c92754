//! `whisp app env`.

use std::{collections::BTreeMap, path::PathBuf};

use serde_json::{Value, json};
use whisp_client::{
    commands::table::{cell, print_table},
    output, secrets,
};
use whisp_public_api::bodies::rollouts::{EnvChange, RolloutChange};

use super::{environment, manage::Target, versions};
use crate::{
    Error,
    host::{self, Stored},
    manifest::as_text,
    marker::{MARKER, Marker},
    project::secrets_in,
};

#[derive(clap::Subcommand)]
pub enum Command {
    /// Set variables, and replace the app's containers
    #[command(after_help = "Examples:
  whisp app env set shop LOG_LEVEL=debug REGION=eu
  whisp app env set shop --secret DATABASE_URL")]
    Set {
        #[command(flatten)]
        target: Target,
        /// A variable; without a value, it is copied from this shell
        #[arg(value_name = "VARIABLE[=VALUE]", required_unless_present_any = ["env_file", "secret"])]
        variables: Vec<String>,
        /// Set the variables of a file with NAME=VALUE lines, such as .env
        #[arg(long, value_name = "FILE")]
        env_file: Vec<PathBuf>,
        /// Make a secret of the namespace a variable
        #[arg(long, value_name = "NAME", value_parser = secrets::NameParser)]
        secret: Vec<String>,
    },
    /// Remove variables or stop passing secrets, and replace the app's containers
    Unset {
        #[command(flatten)]
        target: Target,
        /// The name of a variable or a secret
        #[arg(value_name = "VARIABLE", required = true)]
        variables: Vec<String>,
    },
    /// Show the variables of the version that serves, without the values of secrets
    List(Target),
}

impl Command {
    pub(super) fn run(self) -> Result<(), Error> {
        let (target, request) = match self {
            Self::List(target) => return list(&target),
            Self::Set { target, variables, env_file, secret } => {
                // The next error would print the assignment, whose value may be a secret.
                if target.name.contains('=') {
                    return Err(Error::Failed("name the app first: whisp app env set APP VARIABLE=VALUE".to_owned()));
                }
                let set = environment::read(&env_file, &variables, "env set").map_err(Error::Failed)?;
                if set.is_empty() && secret.is_empty() {
                    return Err(Error::Failed("--env-file has no variables, so nothing was changed".to_owned()));
                }
                warn_if_in_manifest(&target, set.keys().chain(&secret))?;
                (target, EnvChange { set, secrets: secret.into_iter().collect(), ..EnvChange::default() })
            }
            Self::Unset { target, variables } => {
                if variables.iter().any(|name| name.contains('=')) {
                    return Err(Error::Failed("name the variables without `=` and their values".to_owned()));
                }
                let (host, _, stored) = target.open()?;
                super::database_variables::check_removal(&host, &stored, &variables)?;
                warn_if_in_manifest(&target, variables.iter())?;
                (target, EnvChange { unset: variables.into_iter().collect(), ..EnvChange::default() })
            }
        };
        versions::roll_out(&target, &RolloutChange::Env(request), |_| "changed the variables and restarted".to_owned())
    }
}

/// Warns of a change that conflicts with the manifest.
fn warn_if_in_manifest<'a>(target: &Target, variables: impl Iterator<Item = &'a String>) -> Result<(), Error> {
    let annotations = target.open()?.2.annotation_map();
    let marker = Marker::read(annotations.get(MARKER));
    for name in variables.filter(|name| marker.owns_variable(name)) {
        output::warning(format_args!("`whisp deploy` is refused until you also change {name} in the manifest"));
    }
    Ok(())
}

fn list(target: &Target) -> Result<(), Error> {
    let (host, name, _) = target.open()?;
    let mut route = host::route("actions", &host.own(&name)).query("code", false);
    if let Some(canary) = host.canary(&host.own(&name))? {
        route = route.query("version", format!("r{}", canary.stable.revision));
    }
    let merged: Stored = host.client.get_as(&route)?;
    let own: Stored = host.client.get_as(&route.query("inherited", false))?;

    let mut variables = BTreeMap::new();
    let mut add = |name: &str, value: Option<String>, source: &str| {
        variables.insert(name.to_owned(), json!({ "name": name, "value": value, "source": source }));
    };
    for (stored, source) in [(&merged, "package"), (&own, "app")] {
        for parameter in &stored.parameters {
            add(&parameter.key, parameter.encryption.is_none().then(|| as_text(parameter.json())), source);
        }
    }
    for secret in secrets_in(&own.annotation_map()) {
        add(secret, None, "secret");
    }
    if target.connection.json {
        return Ok(output::json(&variables.values().collect::<Vec<_>>())?);
    }
    let row = |variable: &Value| {
        let value = output::clean(variable["value"].as_str().unwrap_or(host::HIDDEN)).into_owned();
        vec![cell(&variable["name"]), cell(&variable["source"]), value]
    };
    Ok(print_table(&["NAME", "SOURCE", "VALUE"], variables.values().map(row))?)
}
