//! Reads and writes shell commands.

/// `text` as one word of a command.
pub fn quote(text: &str) -> String {
    if !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-@:+,".contains(c)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// `path` as one word that no program takes for an option.
pub fn quote_path(path: &str) -> String {
    if path.starts_with('-') { quote(&format!("./{path}")) } else { quote(path) }
}

/// The command that runs the project's executable `path`.
pub fn run_file(path: &str) -> String {
    quote(&format!("./{path}"))
}

/// The words of `command`, without their quotes. Nothing is expanded.
pub fn words(command: &str) -> Vec<String> {
    shlex::split(command).unwrap_or_else(|| command.split_whitespace().map(str::to_owned).collect())
}

/// The first word of `command` after its assignments.
pub fn program(command: &str) -> &str {
    let prefix = pattern!(r#"^\s*(?:(?:exec|env|\w+=(?:"[^"]*"|'[^']*'|\S)*)\s+)*"#);
    let rest = &command[prefix.find(command).map_or(0, |found| found.end())..];
    let quoted = ['"', '\''].into_iter().find_map(|quote| rest.strip_prefix(quote)?.split(quote).next());
    quoted.or_else(|| rest.split_whitespace().next()).unwrap_or_default()
}

/// The program of each command in a chain such as `migrate && serve`.
pub fn programs(command: &str) -> Vec<&str> {
    let commands = pattern!(r#"(?:"[^"]*"|'[^']*'|>&|[^;&|\n])+"#).find_iter(command);
    commands.map(|found| program(found.as_str())).filter(|program| !program.is_empty()).collect()
}

/// Begins a line of a build's output that the node reports as a warning.
pub const WARNING_PREFIX: &str = "whisp: warning: ";

/// A command that reports `message` as a warning of the build.
pub(crate) fn warn(message: &str) -> String {
    format!("echo {}", quote(&format!("{WARNING_PREFIX}{message}")))
}

/// A command that prints `advice` and fails the build.
pub(crate) fn fail(advice: &str) -> String {
    format!("{{ echo {}; exit 1; }}", quote(advice))
}

/// `command`, and `fallback` if that fails. The build's output shows only a command's first line.
pub(crate) fn or_else(command: &str, fallback: &str) -> String {
    format!("{command}\n[ $? = 0 ] || {fallback}")
}

/// `command`, whose failure ends the build with `advice`.
pub(crate) fn or_fail(command: &str, advice: &str) -> String {
    or_else(command, &fail(advice))
}
