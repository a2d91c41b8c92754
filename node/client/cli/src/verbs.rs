//! Synonyms of verbs, and suggestions for an unknown command.

use std::ffi::OsString;

use clap::{
    Command,
    error::{ContextKind, ContextValue},
};
use protocol::spelling::closest;

/// A noun that has one verb of a group accepts the others for it.
const SYNONYMS: [&[&str]; 6] = [
    &["get", "show"],
    &["list", "ls"],
    &["create", "add"],
    &["delete", "remove", "rm"],
    &["history", "versions"],
    &["set", "put"],
];

/// What other platforms call a command.
const FOREIGN: [(&str, &str); 9] = [
    ("tail", "logs --follow"),
    ("call", "action invoke"),
    ("function", "action"),
    ("functions", "action"),
    ("cron", "schedule"),
    ("publish", "deploy"),
    ("new", "init"),
    ("kv", "state"),
    ("version", "--version"),
];
const MAX_SUGGESTIONS: usize = 4;

pub(super) fn add_synonyms(noun: Command) -> Command {
    let unused: Vec<&str> = SYNONYMS.concat().into_iter().filter(|verb| noun.find_subcommand(verb).is_none()).collect();
    let verbs: Vec<String> = noun.get_subcommands().map(|verb| verb.get_name().to_owned()).collect();
    noun.mut_subcommands(|verb| {
        let is_only = |group: &[&str]| verbs.iter().filter(|it| group.contains(&it.as_str())).eq([verb.get_name()]);
        let group = SYNONYMS.into_iter().find(|group| is_only(group)).unwrap_or_default();
        add_synonyms(verb).aliases(group.iter().copied().filter(|synonym| unused.contains(synonym)))
    })
}

/// Replaces the guesses of clap, which offers unrelated words and knows only one level of commands.
pub(super) fn suggest(error: &mut clap::Error, root: &Command, words: &[OsString]) {
    let words: Vec<&str> = words.iter().filter_map(|word| word.to_str()).filter(|word| *word != "help").collect();
    let lines = meant(root, &words).into_iter().take(MAX_SUGGESTIONS);
    let lines: Vec<String> = lines.map(|line| format!("`{} {line}`", root.get_name())).collect();
    error.remove(ContextKind::SuggestedSubcommand);
    if !lines.is_empty() {
        let tip = format!("did you mean {}?", lines.join(" or "));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
}

/// The commands below `parent` that `words` may be meant for.
fn meant(parent: &Command, words: &[&str]) -> Vec<String> {
    let Some((&word, rest)) = words.split_first() else { return Vec::new() };
    if let Some(known) = parent.find_subcommand(word) {
        return meant(known, rest).iter().map(|line| format!("{word} {line}")).collect();
    }
    let is_root = parent.find_subcommand("action").is_some();
    if let Some((_, ours)) = FOREIGN.iter().find(|(theirs, _)| is_root && *theirs == word) {
        return vec![(*ours).to_owned()];
    }
    let with_noun = |verb: &str| -> Vec<String> {
        let mut nouns: Vec<&str> =
            visible(parent).filter(|noun| noun.find_subcommand(verb).is_some()).map(Command::get_name).collect();
        nouns.sort_unstable();
        // The noun may follow its verb, as in `create action`.
        if let Some(&noun) = rest.first().filter(|next| nouns.contains(next)) {
            nouns = vec![noun];
        }
        nouns.iter().map(|noun| format!("{noun} {verb}")).collect()
    };
    let sibling = closest(word, visible(parent).map(Command::get_name));
    let verb = closest(word, visible(parent).flat_map(visible).map(Command::get_name));
    match sibling {
        Some(sibling) if verb != Some(word) => vec![sibling.to_owned()],
        _ => with_noun(verb.unwrap_or(word)),
    }
}

fn visible(parent: &Command) -> impl Iterator<Item = &Command> {
    parent.get_subcommands().filter(|command| !command.is_hide_set())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grammar;

    #[test]
    fn an_unknown_command_leads_to_the_one_that_was_meant() {
        let root = grammar("whisp");
        for (typed, expected) in [
            ("invoke hello", "action invoke"),
            ("invok", "action invoke"),
            ("tail", "logs --follow"),
            ("actoin list", "action"),
            ("action lst", "action list"),
            ("restart", "action restart, app restart"),
            ("create trigger", "trigger create"),
            ("rule tail", ""),
            ("banana", ""),
        ] {
            assert_eq!(meant(&root, &typed.split(' ').collect::<Vec<_>>()).join(", "), expected, "{typed}");
        }
        for (theirs, ours) in FOREIGN.iter().filter(|(_, ours)| !ours.starts_with('-')) {
            assert!(root.find_subcommand(ours.split(' ').next().unwrap()).is_some(), "{theirs}");
        }
    }

    #[test]
    fn synonyms_work_except_as_wsk() {
        let (whisp, wsk) = (grammar("whisp"), grammar("wsk"));
        for (noun, synonym, verb) in
            [("action", "versions", "history"), ("app", "history", "versions"), ("dlq", "get", "show")]
        {
            assert_eq!(whisp.find_subcommand(noun).unwrap().find_subcommand(synonym).unwrap().get_name(), verb);
            assert!(wsk.find_subcommand(noun).unwrap().find_subcommand(synonym).is_none());
        }
    }
}
