//! What `wsk project` has and the project commands lack: three flags, a help text of its own, and the program name
//! `wskdeploy`.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command, FromArgMatches};
use whisp_client::{Connection, DEFAULT_NAMESPACE, Error};

use crate::wsk::{self, CommandLine};

const VERBS: [&str; 3] = ["deploy", "undeploy", "export"];

/// Reads a command line of `wskdeploy` as one of `wsk project`. Without a verb it deploys, as `wskdeploy` does.
pub(super) fn normalize(root: &Command, arguments: &[OsString]) -> CommandLine {
    let with_prefix = |prefix: &[&str]| {
        let program = arguments.iter().take(1).cloned();
        let words = prefix.iter().map(OsString::from).chain(arguments.iter().skip(1).cloned());
        wsk::normalize(root, program.chain(words).collect())
    };
    let line = with_prefix(&["project"]);
    let lacks_verb = line.arguments.get(1).is_none_or(|word| {
        let word = word.to_string_lossy();
        word.starts_with('-') && !matches!(&*word, "-h" | "--help" | "-V" | "--version")
    });
    if lacks_verb { with_prefix(&["project", "deploy"]) } else { line }
}

/// Adds the flags, hidden. Those that are not supported fail with their replacement.
pub(super) fn add_flags(root: Command) -> Command {
    let flag = |name: &'static str, value: &'static str| Arg::new(name).long(name).value_name(value).hide(true);
    let refusal =
        |advice: &'static str| move |_: &str| Err::<String, _>(format!("the flag is not supported; {advice}"));
    root.mut_subcommands(|command| {
        let naming = match command.get_name() {
            "deploy" => "set `project.name` in the manifest",
            "undeploy" => "name the project's manifest with --manifest",
            "export" => "`whisp export DIR` writes the whole namespace",
            _ => return command,
        };
        // A stage selects its key later than this flag is checked, and has a `namespace` of its own.
        let stage = (command.get_name() != "export").then_some("stage");
        command
            .arg(flag("namespace", "NAMESPACE").short('n').conflicts_with_all(stage))
            .arg(flag("config", "FILE").value_parser(refusal("name the file in the variable WSK_CONFIG_FILE")))
            .arg(flag("projectname", "NAME").value_parser(refusal(naming)))
    })
}

/// The help of `wsk project`, for the grammar `root`. `program` precedes the verb in its usage line.
pub(super) fn help(root: &Command, program: String) -> String {
    let verbs = VERBS.into_iter().filter_map(|verb| root.find_subcommand(verb)).cloned();
    Command::new("project")
        .bin_name(program)
        .about("Deploy, undeploy and export projects")
        .subcommands(verbs)
        .subcommand(Command::new("sync").about("Same as `deploy --prune`"))
        .subcommand_required(true)
        .disable_help_subcommand(true)
        .render_help()
        .to_string()
}

/// The key selects the namespace, so `--namespace` only guards against using the key of another.
pub(super) struct ExpectedNamespace {
    name: String,
    connection: Connection,
}

impl ExpectedNamespace {
    /// `matches` are those of the whole command line.
    pub fn find(matches: &ArgMatches) -> Result<Option<Self>, clap::Error> {
        let Some((_, matches)) = matches.subcommand().filter(|(verb, _)| VERBS.contains(verb)) else { return Ok(None) };
        let name = matches.get_one::<String>("namespace").map_or("", |name| name.trim().trim_start_matches('/'));
        // Scripts pass unset variables, which wsk treats as absent flags.
        if name.is_empty() || name == DEFAULT_NAMESPACE {
            return Ok(None);
        }
        Ok(Some(Self { name: name.to_owned(), connection: Connection::from_arg_matches(matches)? }))
    }

    pub fn check(&self) -> Result<(), Error> {
        let (name, actual) = (&self.name, self.connection.client()?.namespace()?);
        if *name == actual {
            return Ok(());
        }
        Err(Error::Failed(format!(
            "--namespace is '{name}', but the key is for '{actual}'; pass a key of '{name}' with --auth"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wskdeploy_deploys_unless_it_is_given_a_verb() {
        let root = crate::grammar("wsk");
        for (written, parsed) in [
            ("", "deploy"),
            ("-i", "deploy -i"),
            ("-i -m x", "deploy -i -m x"),
            ("-p undeploy", "deploy -p undeploy"),
            ("-m x undeploy", "undeploy -m x"),
            ("sync -m x", "deploy --prune -m x"),
            ("undeplyo", "undeplyo"),
            ("--help", "--help"),
        ] {
            let words = |line: &str| -> Vec<OsString> {
                format!("wskdeploy {line}").split_whitespace().map(OsString::from).collect()
            };
            assert_eq!(normalize(&root, &words(written)).arguments, words(parsed), "{written}");
        }
    }
}
