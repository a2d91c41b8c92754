//! `--stage` as an alias of `--context`, and the hints that name either flag.

use std::ffi::OsString;

use clap::{
    Arg, ArgMatches, Command,
    error::{ContextKind, ContextValue},
};
use whisp_client::{Connection, contexts::hints};

const FLAG: &str = "context";
pub(super) const OF_STAGE: &str = "context_of_stage";
/// The ID of `--stage` where it only selects a context.
pub(super) const STAGE_ALIAS: &str = "stage_context";

/// Adds `--stage` to each command that takes `--context` and has no such flag of its own.
pub(super) fn add_stage_alias(command: Command) -> Command {
    let command = command.mut_subcommands(add_stage_alias);
    let has = |flag| command.get_arguments().any(|argument| argument.get_long() == Some(flag));
    if !has(FLAG) || has("stage") {
        return command;
    }
    let help = "Same as --context; in a project with stages, use the context of this stage";
    let flag = Arg::new(STAGE_ALIAS).long("stage").value_name("NAME").conflicts_with(FLAG);
    command.arg(flag.help(help).help_heading("Connection"))
}

/// The value of that alias, and the flags that must agree with the stage.
pub(super) fn stage(matches: &ArgMatches) -> Option<(String, Connection)> {
    let text = |id| matches.try_get_one::<String>(id).ok().flatten().cloned();
    let connection = || Connection { apihost: text("apihost"), auth: text("auth"), ..Connection::default() };
    let own = text(STAGE_ALIAS).map(|name| (name, connection()));
    own.or_else(|| stage(matches.subcommand()?.1))
}

/// Makes the context of `selected` the default at and below `command`.
pub(super) fn preselect(command: Command, selected: &Connection) -> Command {
    command.mut_subcommands(|inner| preselect(inner, selected)).mut_args(|argument| {
        let name = match argument.get_id().as_str() {
            FLAG => selected.context.clone(),
            OF_STAGE => selected.context_of_stage.clone(),
            _ => None,
        };
        match name {
            // clap takes only static text.
            Some(name) => argument.default_value(&*name.leak()),
            None => argument,
        }
    })
}

/// Lets suggested commands repeat the context that the command line names.
pub(super) fn note_for_hints(matches: &ArgMatches) {
    hints::set_grammar(|words| words.first() != Some(&"context") && takes(words, FLAG));
    if let Ok(Some(name)) = matches.try_get_one::<String>(FLAG) {
        hints::note_context(name);
    }
    if let Some((_, verb)) = matches.subcommand() {
        note_for_hints(verb);
    }
}

/// Names the flag that chooses a stage here, if the unknown flag of `error` does so elsewhere.
pub(super) fn suggest(error: &mut clap::Error, words: &[OsString]) {
    let unknown = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    if !["--stage", "--env", "--environment", "--profile"].contains(&unknown.as_str()) {
        return;
    }
    let words: Vec<&str> = words.iter().filter_map(|word| word.to_str()).collect();
    if let Some(flag) = ["stage", FLAG].into_iter().find(|flag| takes(&words, flag)) {
        let tip = format!("to choose staging or production, this command takes `--{flag} NAME`");
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
}

/// Whether the command that `words` begin with has the flag with the ID `flag`.
fn takes(words: &[&str], flag: &str) -> bool {
    let root = super::grammar("whisp");
    let command = words.iter().fold(&root, |command, word| command.find_subcommand(word).unwrap_or(command));
    command.get_arguments().any(|argument| argument.get_id() == flag)
}
