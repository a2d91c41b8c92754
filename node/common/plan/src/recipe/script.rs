//! Lists the commands of a shell script, whatever conditions they run under.

use crate::{paths::file_name, shell};

const MAX_COMMANDS: usize = 500;

/// The pipelines of `script`, each on one line, without comments and control structures.
pub fn commands(script: &str) -> Vec<String> {
    let pipeline = pattern!(r#"\|\||(?:"(?:\\.|[^"\\])*"|'[^']*'|\$\([^)]*\)|\\.|>&|&>|\|[^|]|[^;&|\n])+"#);
    let keywords = pattern!(r"^(?:(?:if|then|elif|else|while|until|do|!|\{|\w+ ?\(\)|[^\s(]+\))(?: |$)|\( ?)*");
    let structure = pattern!(r"^(?:$|[#\[})|]|(?:fi|done|esac|for|case|function|test)(?: |$))");
    let code = code_of(script);
    let lines = pipeline.find_iter(&code).map(|found| found.as_str().split_whitespace().collect::<Vec<_>>().join(" "));
    let commands = lines.map(|line| keywords.replace(&line, "").into_owned());
    // A function's commands are listed where it is defined.
    let definitions = pattern!(r"(?m)^\s*(?:function (\w+)|(\w+) ?\(\))").captures_iter(&code).take(MAX_COMMANDS);
    let functions: Vec<&str> = definitions.map(|found| found.extract::<1>().1[0]).collect();
    let is_call = |command: &str| functions.contains(&shell::program(command));
    commands.filter(|command| !structure.is_match(command) && !is_call(command)).take(MAX_COMMANDS).collect()
}

/// `script` without line continuations, comments and the content of here-documents.
fn code_of(script: &str) -> String {
    let mut code = String::new();
    let mut lines = script.lines();
    while let Some(line) = lines.next() {
        let line = pattern!(r#"("[^"]*"|'[^']*')|(?:^|\s)#.*"#).replace_all(line, "$1");
        if let Some(opening) = pattern!(r#"[^<]<<-? ?["']?([A-Za-z_]+)"#).captures(&line) {
            _ = lines.find(|line| line.trim() == &opening[1]);
        }
        match line.strip_suffix('\\') {
            Some(continued) => code.push_str(continued),
            None => code.extend([&*line, "\n"]),
        }
    }
    code
}

/// The program and arguments of `command`, without its variables and what only supervises it or changes its user.
pub fn invocation(command: &str) -> Vec<String> {
    let mut words = shell::words(&pattern!(r"\$\([^)]*\)|`[^`]*`").replace_all(command, "$$_"));
    let mut start = 0;
    while let Some(word) = words.get(start) {
        start += match file_name(word) {
            "gosu" | "su-exec" => 2,
            "exec" | "env" | "sudo" | "tini" | "dumb-init" | "catatonit" | "cross-env" => 1,
            _ if word.starts_with('-') || pattern!(r"^\w+=").is_match(word) => 1,
            _ => break,
        };
    }
    words.split_off(start.min(words.len()))
}

pub(super) fn is_shell(program: &str) -> bool {
    matches!(file_name(program), "sh" | "bash" | "ash" | "dash")
}
