//! Chooses the settings to check: those of the command line and, unless these select another node, those of the service.

use std::{collections::BTreeMap, path::Path};

use clap::{ArgMatches, Args, Command, FromArgMatches};
use whisp_cli::lenient;

use super::report::Report;
use crate::{
    cli::{
        service::{self, CONFIG_FILE, VARIABLES_FILE},
        start::Arguments,
    },
    config::outbound_proxy::ProxyVariables,
};

const CHECK: &str = "configuration";

pub(super) fn choose(flags: &ArgMatches, report: &mut Report) -> Result<Arguments, String> {
    let own = Arguments::from_arg_matches(flags).map_err(|error| error.to_string())?;
    match own.selects_service() {
        Ok(true) => {}
        Ok(false) => return Ok(own),
        Err(error) => {
            let problem = format!("checking the defaults, because the service's {CONFIG_FILE} is unreadable: {error}");
            report.warning(CHECK, problem, "run `sudo whisp doctor` to check the service");
            return Ok(own);
        }
    }
    report.ok(CHECK, format!("checking the service's {CONFIG_FILE}"));
    let variables = service::variables().unwrap_or_else(|error| {
        let problem = format!("the service's variables are not checked: {error}");
        report.warning(CHECK, problem, "run doctor as root, and write each value on one line in single quotes");
        BTreeMap::new()
    });
    if !variables.is_empty() {
        report.ok(CHECK, format!("checking the service's {VARIABLES_FILE}"));
    }
    merge(Path::new(CONFIG_FILE), &variables, flags).map_err(|error| {
        let message = error.to_string();
        let summary = message.lines().next().unwrap_or_default();
        format!("{VARIABLES_FILE}: {}", summary.trim_start_matches("error: "))
    })
}

/// Doctor's own `flags` override the service's `variables`, which override its configuration `file`.
fn merge(file: &Path, variables: &BTreeMap<String, String>, flags: &ArgMatches) -> Result<Arguments, clap::Error> {
    let command = Arguments::augment_args(Command::new("whisp")).no_binary_name(true).args_override_self(true);
    let mut words: Vec<String> = Vec::new();
    for argument in command.get_arguments() {
        let value = argument.get_env().and_then(|name| variables.get(name.to_str()?));
        if let (Some(flag), Some(value)) = (argument.get_long(), value) {
            words.push(format!("--{flag}={value}"));
        }
    }
    words.push(format!("--config={}", file.display()));
    let mut arguments: Arguments = lenient::parse(command, words)?;
    arguments.update_from_arg_matches(flags)?;
    // In a container, the node has this process's variables instead.
    if ProxyVariables::names().any(|name| variables.contains_key(name)) {
        arguments.proxy_variables = Some(ProxyVariables(variables.clone()));
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_the_variables_of_the_service_which_override_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "node_name = 'file'\ndata_dir = '/file'\ncluster.token = 'the token of the file'")
            .unwrap();
        let variables = [
            ("WHISP_CONFIG", "/missing"),
            ("WHISP_TOOLCHAINS_DOWNLOAD", "No"),
            ("WHISP_NODE_NAME", "variable"),
            ("WHISP_DATA_DIR", "/variable"),
            ("WHISP_JOIN", "127.0.0.1:1,127.0.0.1:2"),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let flags = Arguments::augment_args(Command::new("whisp")).get_matches_from(["whisp", "--node-name=flag"]);

        let config = merge(file.path(), &variables, &flags).unwrap().load().unwrap();
        assert_eq!(config.node_name, "flag");
        assert_eq!(config.data_dir, Path::new("/variable"));
        assert_eq!(config.cluster.join, ["127.0.0.1:1", "127.0.0.1:2"]);
        assert_eq!(config.cluster.token.as_deref(), Some("the token of the file"));
    }
}
