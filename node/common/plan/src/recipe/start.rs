//! Follows a Dockerfile's command through `sh -c` and the project's start scripts.

use super::{Recipe, script};
use crate::{FileTree, shell};

/// At most this many scripts are followed, because they may call each other.
const MAX_SCRIPTS: usize = 8;

#[derive(Debug, Clone)]
pub struct StartCommand {
    pub text: String,
    /// The project's script that has it, unless the Dockerfile does.
    pub script: Option<String>,
}

impl Recipe {
    /// What a container runs, in order. The last command is usually the server.
    pub fn start(&self, tree: &FileTree) -> Vec<StartCommand> {
        let mut commands = listed(&self.command, None);
        let (mut index, mut followed) = (0, 0);
        while index < commands.len() && followed < MAX_SCRIPTS {
            match self.follow(tree, &commands[index]) {
                Some(inner) => {
                    commands.splice(index..=index, inner);
                    followed += 1;
                }
                None => index += 1,
            }
        }
        commands
    }

    /// The commands of the script that `command` runs.
    fn follow(&self, tree: &FileTree, command: &StartCommand) -> Option<Vec<StartCommand>> {
        let words = script::invocation(&command.text);
        let has_shell = script::is_shell(words.first()?);
        let mut rest = words.iter().skip(usize::from(has_shell)).skip_while(|word| word.starts_with('-'));
        let first = rest.next()?;
        if has_shell && words[1].starts_with('-') && words[1].ends_with('c') {
            return Some(listed(first, command.script.as_deref()));
        }
        let file = self.project_file(tree, first)?;
        let text = tree.read(&file)?;
        if !(has_shell || file.ends_with(".sh") || pattern!(r"^#!.*\b(?:a|ba|da)?sh\b").is_match(&text)) {
            return None;
        }
        let arguments = rest.map(|word| shell::quote(word)).collect::<Vec<_>>().join(" ");
        // wait-for-it.sh and its like run what follows `--`.
        if let Some((_, awaiting)) = arguments.split_once(" -- ") {
            return Some(listed(awaiting, command.script.as_deref()));
        }
        let mut commands = listed(&text, Some(&file));
        // A script's last branches often only report a mistake.
        let is_aside = |it: &StartCommand| pattern!(r"^(?:exit|echo|wait)\b").is_match(&it.text);
        commands.truncate(commands.iter().rposition(|it| !is_aside(it)).map_or(0, |last| last + 1));
        if let Some(last) = commands.iter_mut().rfind(|it| it.text.contains("$@") || it.text.contains("${@}")) {
            last.text = pattern!(r#""?\$\{?@\}?"?"#).replace(&last.text, regex::NoExpand(&arguments)).trim().to_owned();
        }
        Some(commands)
    }
}

fn listed(text: &str, file: Option<&str>) -> Vec<StartCommand> {
    script::commands(text).into_iter().map(|text| StartCommand { text, script: file.map(str::to_owned) }).collect()
}
