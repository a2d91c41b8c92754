//! `--context`, which every command with a host and a key takes.

use clap::{Arg, ArgMatches, Command};
use whisp_client::contexts::{self, SelectedBy};

const FLAG: &str = "context";

/// Adds the flag at and below `command`.
pub(super) fn add(command: Command) -> Command {
    let command = command.mut_subcommands(add);
    if !command.get_arguments().any(|argument| argument.get_long() == Some("apihost")) {
        return command;
    }
    let help = "Use the host and key that `whisp context add` saved under this name [default: WHISP_CONTEXT]";
    command.arg(Arg::new(FLAG).long(FLAG).value_name("NAME").help(help).help_heading("Connection"))
}

/// Selects the context that the command line names.
pub(super) fn apply(matches: &ArgMatches) {
    if let Ok(Some(name)) = matches.try_get_one::<String>(FLAG) {
        contexts::select(name, SelectedBy::Flag);
    }
    if let Some((_, verb)) = matches.subcommand() {
        apply(verb);
    }
}
