//! The environment variables that a command gives an app.

use std::{collections::BTreeMap, env, path::PathBuf};

use serde_json::{Value, json};
use whisp_client::{
    Error,
    commands::{removal, reserved},
    secrets,
};
use whisp_plan::sqlite::Variables;

use crate::{dotenv, host::Parameter};

const HEADING: &str = "Environment (kept by later deployments)";

#[derive(clap::Args)]
pub(super) struct Flags {
    /// Set a variable; without a value, copy it from this shell
    #[arg(short, long, value_name = "NAME[=VALUE]", help_heading = HEADING)]
    env: Vec<String>,
    /// Set the variables of a file with NAME=VALUE lines, such as .env
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub env_file: Vec<PathBuf>,
    /// Remove a variable
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    unset_env: Vec<String>,
}

/// The variables to set, and with `None` those to remove.
#[derive(Default)]
pub(super) struct Changes(BTreeMap<String, Option<String>>);

impl Flags {
    pub fn read(&self) -> Result<Changes, String> {
        let set = read(&self.env_file, &self.env, "--env")?.into_iter().map(|(name, value)| (name, Some(value)));
        let mut changes: BTreeMap<_, _> = set.collect();
        changes.extend(self.unset_env.iter().map(|name| (name.clone(), None)));
        Ok(Changes(changes))
    }
}

/// The variables of `files`, and then `assignments` like `NAME[=VALUE]`, which the user has typed after `flag`.
pub(super) fn read(files: &[PathBuf], assignments: &[String], flag: &str) -> Result<BTreeMap<String, String>, String> {
    let mut variables = BTreeMap::new();
    for path in files {
        variables.extend(dotenv::read(path)?);
    }
    for text in assignments {
        let (name, value) = text.split_once('=').map_or((text.as_str(), None), |(name, value)| (name, Some(value)));
        dotenv::check_variable(name)
            .and_then(|()| reserved::check_for_app(name))
            .map_err(|cause| format!("{flag}: {cause}"))?;
        let value = value.map(str::to_owned).or_else(|| env::var(name).ok());
        let value =
            value.ok_or_else(|| format!("{flag} {name}: this shell has no such variable; write {name}=VALUE"))?;
        variables.insert(name.to_owned(), value);
    }
    Ok(variables)
}

/// The value of a stored variable, unless it is encrypted.
pub(crate) fn known_value(variable: &Parameter) -> Option<String> {
    variable.json().as_str().filter(|_| variable.encryption.is_none()).map(str::to_owned)
}

impl Changes {
    pub fn sets_any(&self) -> bool {
        self.0.values().any(Option::is_some)
    }

    pub fn values(&self) -> impl Iterator<Item = String> {
        self.0.values().flatten().cloned()
    }

    /// Refuses the changes that would have no effect on an app with its `own` parameters. `flags` turn its `earlier`
    /// secrets into `secrets`.
    pub fn check(
        &self,
        own: &[Parameter],
        flags: &secrets::Flags,
        earlier: &[String],
        secrets: &[String],
    ) -> Result<(), Error> {
        let names =
            |is_set: bool| self.0.iter().filter(move |(_, value)| value.is_some() == is_set).map(|(name, _)| name);
        let stored: Vec<&str> = own.iter().map(|it| it.key.as_str()).collect();
        let set: Vec<&str> = names(true).map(String::as_str).collect();
        let absent: Vec<&str> = names(false).map(String::as_str).filter(|name| !stored.contains(name)).collect();
        flags.check_variables(secrets, &set, &absent)?;
        removal::check_secrets(flags, earlier)?;
        removal::check("own variable", &names(false).cloned().collect::<Vec<_>>(), &stored, &set)
    }

    /// What the app has after these changes to its `stored` parameters, with its `secrets`.
    pub fn resulting(&self, stored: &[Parameter], secrets: &[String]) -> Variables {
        let kept = stored.iter().filter(|it| !self.0.contains_key(&it.key)).map(|it| (it.key.clone(), known_value(it)));
        let set = self.0.clone().into_iter().filter(|(_, value)| value.is_some());
        kept.chain(set).chain(secrets.iter().map(|name| (name.clone(), None))).collect()
    }

    /// The parameters that replace the `stored` ones, or `None` if those stay.
    pub fn apply(&self, stored: &[Parameter]) -> Option<Value> {
        let kept = stored.iter().filter(|parameter| !self.0.contains_key(&parameter.key)).map(Parameter::to_request);
        let set = self.0.iter().filter_map(|(name, value)| Some(json!({ "key": name, "value": value.as_ref()? })));
        // Release 0.3 builds again if the order changes.
        let mut parameters: Vec<Value> = kept.chain(set).collect();
        parameters.sort_by_cached_key(|new| stored.iter().position(|old| new["key"] == old.key).unwrap_or(usize::MAX));
        (!self.0.is_empty()).then(|| parameters.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_variables_are_kept_with_their_encryption() {
        let stored = json!([{ "key": "A", "value": "c", "encryption": "aes-128" }, { "key": "B", "value": "b" }]);
        let stored: Vec<Parameter> = serde_json::from_str(&stored.to_string()).unwrap();
        assert_eq!(Changes::default().apply(&stored), None);
        let changes = Changes([("B".to_owned(), None), ("C".to_owned(), Some("1".to_owned()))].into());
        let kept = json!({ "key": "A", "value": "c", "init": false, "encryption": "aes-128" });
        assert_eq!(changes.apply(&stored), Some(json!([kept, { "key": "C", "value": "1" }])));
        let repeated = Changes([("A".to_owned(), Some("1".to_owned()))].into());
        assert_eq!(repeated.apply(&stored).unwrap()[0], json!({ "key": "A", "value": "1" }));
    }
}
