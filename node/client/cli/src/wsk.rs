//! Accepts command lines that were written for `wsk` or `wskadmin`.
//!
//! `wsk` takes its flags anywhere, as in `wsk -i --apihost HOST action list`. Here they belong to the verb,
//! because the admin commands use `-u` and `--json` differently, so they are moved behind it before parsing.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Args, Command};
use whisp_client::Connection;

/// A command line with the flags behind the verb.
pub(super) struct CommandLine {
    pub arguments: Vec<OsString>,
    /// The first subcommand, if it is a known one.
    pub noun: Option<String>,
    /// Whether it began with `project`, which is not in `arguments`.
    pub is_project: bool,
}

/// Rewrites `arguments`, which begin with the program's name, for the grammar `root`.
pub(super) fn normalize(root: &Command, arguments: Vec<OsString>) -> CommandLine {
    let connection = Connection::augment_args(Command::new("connection"));
    let (mut command, mut path, mut flags) = (root, Vec::<&str>::new(), Vec::new());
    let (mut rest, mut is_project) = (arguments.get(1..).unwrap_or_default(), false);
    while let Some(word) = rest.first().and_then(|word| word.to_str()).filter(|_| command.has_subcommands()) {
        if let Some(subcommand) = command.find_subcommand(word) {
            (command, rest) = (subcommand, &rest[1..]);
            path.push(subcommand.get_name());
        } else if let Some((found, used)) = leading_flags(&connection, word, rest.get(1)) {
            flags.extend(found);
            rest = &rest[used..];
        } else if word == "project" && path.is_empty() {
            // `wsk project deploy` is `whisp deploy`.
            (rest, is_project) = (&rest[1..], true);
        } else if word == "sync"
            && is_project
            && let Some(deploy) = command.find_subcommand("deploy")
        {
            (command, rest) = (deploy, &rest[1..]);
            path.push(deploy.get_name());
            flags.push("--prune".into());
        } else if let Some(reordered) = verb_first(command, is_project, &connection, rest) {
            let read = &arguments[..arguments.len() - rest.len()];
            return normalize(root, [read, &reordered].concat());
        } else {
            break;
        }
    }
    let noun = path.first().map(|&noun| noun.to_owned());
    if command.has_subcommands() {
        // The verb is missing or misspelled. Without the flags, the parser reports that.
        flags.clear();
    }
    let is_client = is_client(command);
    if !is_client && flags.iter().any(|flag| flag != "--json") {
        // The parser rejects the flags where they are. Behind `user create`, `--auth` would set the new user's key.
        return CommandLine { arguments, noun, is_project };
    }
    let words = arguments.first().cloned().into_iter().chain(path.into_iter().map(OsString::from));
    let rest = match noun.as_deref() {
        _ if is_client => without_boolean_values(command, rest),
        Some("user") => with_long_namespace_flag(rest),
        _ => rest.to_vec(),
    };
    CommandLine { arguments: words.chain(flags).chain(rest).collect(), noun, is_project }
}

fn is_client(command: &Command) -> bool {
    command.get_arguments().any(|argument| argument.get_long() == Some("apihost"))
}

/// The client's verbs at or below `command`, each with the words that lead to it.
fn client_verbs(command: &Command) -> Vec<(Vec<&str>, &Command)> {
    if is_client(command) && !command.has_subcommands() {
        return vec![(Vec::new(), command)];
    }
    let mut verbs = Vec::new();
    for child in command.get_subcommands() {
        for (mut path, verb) in client_verbs(child) {
            path.insert(0, child.get_name());
            verbs.push((path, verb));
        }
    }
    verbs
}

/// Moves a verb of `command` before its own flags. Each verb is tried, because a flag such as `-s` takes a value for
/// one and none for another; the earliest that fits wins.
fn verb_first(command: &Command, is_project: bool, connection: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let sync = command.find_subcommand("deploy").filter(|_| is_project).map(|deploy| (vec!["sync"], deploy));
    let fitting = client_verbs(command).into_iter().chain(sync).filter_map(|(path, verb)| {
        let (mut flags, mut rest) = (Vec::new(), words);
        for name in &path {
            while rest.first()? != name {
                let word = rest[0].to_str()?;
                let used = match (leading_flags(connection, word, rest.get(1)), word.split_once('=')) {
                    (Some((_, used)), _) => used,
                    (None, Some((flag, _))) => find_flag(verb, flag).map(|_| 1)?,
                    (None, None) => 1 + value_count(find_flag(verb, word)?),
                };
                flags.extend_from_slice(rest.get(..used)?);
                rest = &rest[used..];
            }
            rest = &rest[1..];
        }
        Some((path, flags, rest))
    });
    let (path, flags, rest) = fitting.max_by_key(|(_, _, rest)| rest.len())?;
    Some(path.into_iter().map(OsString::from).chain(flags).chain(rest.iter().cloned()).collect())
}

/// The number of words that must follow `flag`.
fn value_count(flag: &Arg) -> usize {
    if flag.get_action().takes_values() { flag.get_num_args().map_or(1, |range| range.min_values()) } else { 0 }
}

/// Spells out `-ns` of `wskadmin`, which the parser would read as `-n s`.
fn with_long_namespace_flag(arguments: &[OsString]) -> Vec<OsString> {
    let mut arguments = arguments.to_vec();
    for argument in arguments.iter_mut().take_while(|argument| *argument != "--") {
        let value = argument.to_str().and_then(|word| word.strip_prefix("-ns"));
        if let Some(value) = value.filter(|value| value.is_empty() || value.starts_with('=')) {
            *argument = format!("--namespace{value}").into();
        }
    }
    arguments
}

/// The flag of `command` that `word`, such as `--blocking` or `-b`, is.
fn find_flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|flag| match word.strip_prefix("--") {
        Some(long) => flag.get_long() == Some(long),
        None => flag.get_short().is_some_and(|short| word == format!("-{short}")),
    })
}

/// Splits `--flag=true` or `-f=false` for a flag that takes no value here. `wsk` allows one on every switch.
fn boolean_flag<'a>(command: &'a Command, word: &str) -> Option<(&'a Arg, bool)> {
    let (name, value) = word.split_once('=')?;
    let flag = find_flag(command, name).filter(|flag| !flag.get_action().takes_values())?;
    Some((flag, crate::lenient::boolean(value)?))
}

/// Reduces `--flag=true` to `--flag`, and drops `--flag=false`. The values of other flags stay as they are.
fn without_boolean_values(command: &Command, arguments: &[OsString]) -> Vec<OsString> {
    let (mut kept, mut rest) = (Vec::new(), arguments.iter());
    while let Some(argument) = rest.next() {
        let word = argument.to_str().unwrap_or_default();
        if let Some((_, is_on)) = boolean_flag(command, word) {
            kept.extend(word.split('=').next().filter(|_| is_on).map(OsString::from));
            continue;
        }
        let values = match find_flag(command, word) {
            Some(flag) => value_count(flag),
            None if word == "--" => usize::MAX,
            None => 0,
        };
        kept.push(argument.clone());
        kept.extend(rest.by_ref().take(values).cloned());
    }
    kept
}

/// The connection flags in `word` in their long form, and the number of arguments that they take up. `None` if `word`
/// holds anything else.
fn leading_flags(connection: &Command, word: &str, next: Option<&OsString>) -> Option<(Vec<OsString>, usize)> {
    let long = |flag: &Arg, value: Option<&OsStr>| {
        let mut text = OsString::from(format!("--{}", flag.get_long()?));
        text.extend(value.into_iter().flat_map(|value| ["=".as_ref(), value]));
        Some(text)
    };
    let needs_value = |flag: &Arg| flag.get_action().takes_values() && !flag.is_require_equals_set();
    if let Some((flag, is_on)) = boolean_flag(connection, word) {
        return Some((long(flag, None).filter(|_| is_on).into_iter().collect(), 1));
    }
    if let Some(text) = word.strip_prefix("--") {
        let name = text.split_once('=').map_or(text, |(name, _)| name);
        let flag = connection.get_arguments().find(|flag| flag.get_long() == Some(name))?;
        let is_complete = name != text || !needs_value(flag);
        return Some(if is_complete { (vec![word.into()], 1) } else { (vec![long(flag, Some(next?))?], 2) });
    }
    let mut letters = word.strip_prefix('-').filter(|letters| !letters.is_empty())?.chars();
    let mut found = Vec::new();
    while let Some(letter) = letters.next() {
        let flag = connection.get_arguments().find(|flag| flag.get_short() == Some(letter))?;
        if needs_value(flag) {
            let (value, used) = match letters.as_str() {
                "" => (next?.as_os_str(), 2),
                attached => (attached.strip_prefix('=').unwrap_or(attached).as_ref(), 1),
            };
            found.push(long(flag, Some(value))?);
            return Some((found, used));
        }
        found.push(long(flag, None)?);
    }
    Some((found, 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grammar;

    #[test]
    fn flags_move_behind_the_verb() {
        let root = grammar("whisp");
        for (written, parsed) in [
            ("-i --apihost h action list -l 1", "action list --insecure --apihost=h -l 1"),
            ("action -iu a:b get x", "action get --insecure --auth=a:b x"),
            ("-ua:b --apihost=action api key list /a", "api key list --auth=a:b --apihost=action /a"),
            ("--apihost list list", "list --apihost=list"),
            ("-i project deploy -m x", "deploy --insecure -m x"),
            ("-i=true -v=false action invoke a -b=true --result=false", "action invoke --insecure a -b"),
            ("--json status", "status --json"),
            ("-i action lisst", "action lisst"),
            ("-i --help", "--help"),
            ("action --kind nodejs:default create a a.js", "action create --kind nodejs:default a a.js"),
            ("-i -p k list action -b=true -u a:b invoke a", "action invoke --insecure -p k list -b -u a:b a"),
            ("action -s 5 list", "action list -s 5"),
            ("action -s get list", "action get -s list"),
            ("action --kind x list", "action --kind x list"),
            ("action --kind", "action --kind"),
            ("project sync -m x", "deploy --prune -m x"),
            ("project -m x sync", "deploy --prune -m x"),
            ("sync", "sync"),
            ("user create alice -ns team", "user create alice --namespace team"),
            ("user get -ns=team -- -ns", "user get --namespace=team -- -ns"),
            ("user get alice -nsales", "user get alice -nsales"),
        ] {
            let words = |line: &str| format!("whisp {line}").split(' ').map(OsString::from).collect::<Vec<_>>();
            assert_eq!(normalize(&root, words(written)).arguments, words(parsed), "{written}");
        }
        for kept in
            ["whisp -u a:b user create alice", "whisp action invoke a -p k -i=true", "whisp --apihost", "whisp -"]
        {
            let words: Vec<_> = kept.split(' ').map(OsString::from).collect();
            assert_eq!(normalize(&root, words.clone()).arguments, words, "{kept}");
        }
        assert!(normalize(&root, Vec::new()).arguments.is_empty());
    }
}
