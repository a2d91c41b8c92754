//! Completes the names of entities. The shell's script passes the command line back to the program.

use std::{ffi::OsString, sync::mpsc, thread, time::Duration};

use clap::{Arg, Command, parser::ValueSource};
use clap_complete::Shell;
use whisp_client::{Collection, Connection, DEFAULT_NAMESPACE, commands::suggest};

/// It is not part of the grammar, or the shells would offer it.
pub(super) const COMMAND: &str = "__names";
/// The shell is blocked meanwhile.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Stands for the word under the cursor while the line is parsed.
const CURSOR: &str = "__cursor";

const BASH: &str = r#"    COMPREPLY=($(PROGRAM "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null))
    [[ ${#COMPREPLY[@]} -gt 0 ]] && return 0
"#;
const ZSH: &str = r#"    local -a names=($(PROGRAM "${(@)words[2,CURRENT]}" 2>/dev/null))
    (( $#names )) && compadd -a names && return
"#;
const FISH: &str = "(PROGRAM (commandline -opc)[2..] (commandline -ct) 2>/dev/null)";

#[derive(Debug, PartialEq, Eq)]
enum Listing {
    Entities(Collection),
    Apps,
    Secrets,
}

/// Makes the generated `script` for `program` ask for names.
pub(super) fn add_to(script: &str, shell: Shell, program: &str) -> String {
    let call = |template: &str| template.replace("PROGRAM", &format!("command {program} {COMMAND}"));
    let function = format!("_{program}() {{\n");
    let prepend = |template: &str| script.replacen(&function, &format!("{function}{}", call(template)), 1);
    match shell {
        Shell::Bash => prepend(BASH),
        Shell::Zsh => prepend(ZSH),
        Shell::Fish => format!("{script}\ncomplete -c {program} -a '{}'", call(FISH)),
        _ => script.to_owned(),
    }
}

/// The names that complete the last of `words`, a command line without the program.
pub(super) fn complete(root: Command, words: &[OsString]) -> Vec<String> {
    let Some((prefix, before)) = words.split_last() else { return Vec::new() };
    let prefix = prefix.to_string_lossy();
    let Some(listing) = expected(root, before).filter(|_| !prefix.starts_with('-')) else { return Vec::new() };
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(fetch(&listing)));
    let mut names = receiver.recv_timeout(TIMEOUT).unwrap_or_default();
    // Bash inserts a name without quoting it.
    let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_-./@".contains(c));
    names.retain(|name| name.starts_with(&*prefix) && is_plain(name));
    names.sort();
    names
}

/// What the word after `before` names.
fn expected(root: Command, before: &[OsString]) -> Option<Listing> {
    let mut root = root.ignore_errors(true).no_binary_name(true);
    let parsed = root.try_get_matches_from_mut(before.iter().cloned().chain([CURSOR.into()])).ok()?;
    let (mut command, mut matches) = (&root, &parsed);
    while let Some((name, inner)) = matches.subcommand() {
        (command, matches) = (command.find_subcommand(name)?, inner);
    }
    let is_given = |argument: &&Arg| matches.value_source(argument.get_id().as_str()) == Some(ValueSource::CommandLine);
    let given: Vec<&Arg> = command.get_arguments().filter(is_given).collect();
    // The shell has not expanded these flags, and the saved host's names would be the wrong ones.
    if given.iter().any(|argument| argument.get_help_heading() == Some("Connection")) {
        return None;
    }
    let has_cursor = |id: &&str| matches.get_raw(id).into_iter().flatten().any(|value| value == CURSOR);
    let id = given.iter().map(|argument| argument.get_id().as_str()).find(has_cursor)?;
    Some(match (parsed.subcommand_name()?, id) {
        (_, "name") if matches!(command.get_name(), "create" | "bind") => return None,
        ("action" | "activation" | "map" | "stats", "name") | (_, "action") => Listing::Entities(Collection::Actions),
        ("trigger", "name") | (_, "trigger") => Listing::Entities(Collection::Triggers),
        ("package", "name" | "package") => Listing::Entities(Collection::Packages),
        ("rule", "name") => Listing::Entities(Collection::Rules),
        ("app", "name" | "app") => Listing::Apps,
        ("secret", "name") => Listing::Secrets,
        _ => return None,
    })
}

fn fetch(listing: &Listing) -> Vec<String> {
    let Ok(client) = Connection::default().client() else { return Vec::new() };
    match listing {
        Listing::Entities(collection) => suggest::names(&client, *collection, DEFAULT_NAMESPACE),
        Listing::Apps => suggest::listed(&client, "apps"),
        Listing::Secrets => suggest::listed(&client, "secrets"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_decides_which_names_are_offered() {
        for (line, listing) in [
            ("action invoke -p a b -r", Some(Listing::Entities(Collection::Actions))),
            ("logs", Some(Listing::Entities(Collection::Actions))),
            ("rule create r", Some(Listing::Entities(Collection::Triggers))),
            ("app env set", Some(Listing::Apps)),
            ("secret delete", Some(Listing::Secrets)),
            ("action", None),
            ("action create", None),
            ("action update hello", None),
            ("action invoke -p a", None),
            ("action invoke --apihost $HOST", None),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(expected(crate::grammar("whisp"), &words), listing, "{line}");
        }
    }
}
