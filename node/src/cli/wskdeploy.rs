//! What `wsk project` has and the project commands lack: three flags, and a help text of its own.

use clap::{Arg, ArgMatches, Command, FromArgMatches};
use whisp_client::{Connection, DEFAULT_NAMESPACE, Error};

const VERBS: [&str; 3] = ["deploy", "undeploy", "export"];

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
        command
            .arg(flag("namespace", "NAMESPACE").short('n'))
            .arg(flag("config", "FILE").value_parser(refusal("name the file in the variable WSK_CONFIG_FILE")))
            .arg(flag("projectname", "NAME").value_parser(refusal(naming)))
    })
}

/// The help of `wsk project`, for the grammar `root`.
pub(super) fn help(root: &Command) -> String {
    let verbs = VERBS.into_iter().filter_map(|verb| root.find_subcommand(verb)).cloned();
    Command::new("project")
        .bin_name(format!("{} project", root.get_name()))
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
