//! Recognizes the code and settings that a server may need, but that would show visitors its passwords.

use super::{Head, TEXT_DIRECTORIES, content, extension, is_example, original};

const SETTINGS_EXTENSIONS: [&str; 11] =
    ["cfg", "cnf", "conf", "config", "inc", "ini", "json", "properties", "toml", "yaml", "yml"];

pub(super) fn is_server_file(name: &str, head: Head<'_>) -> bool {
    let is_copy = original(name).is_some_and(|original| content::is_program(original) || is_settings(original));
    is_copy || has_password(name, head) || content::is_program_with_credentials(name, head)
}

fn is_settings(name: &str) -> bool {
    SETTINGS_EXTENSIONS.contains(&extension(name).as_str())
}

/// Only a file that is named like settings counts, because translations and API descriptions have a `password` too.
fn has_password(name: &str, head: Head<'_>) -> bool {
    let named = pattern!(
        r"(?i)(?:^|[/._-])(?:application|(?:app|local)?settings|compose|conf|config|configuration|database|db)[/._-]"
    );
    let is_program = content::is_program(name);
    let is_candidate = (is_program || is_settings(name))
        && named.is_match(name)
        && !is_example(name)
        && !name.split('/').any(|segment| TEXT_DIRECTORIES.contains(&segment));
    let Some(text) = is_candidate.then(|| content::text(head)).flatten() else { return false };
    let setting = pattern!(
        r#"(?ix) (?:passw(?:or)?d|_pass|secret(?:_?key(?:_base)?)?|secret_?access_?key)
                 (?: ["']\]?\ *(?:=>|[:=]) | ["'],\ * | \ *[:=] ) [\ \t]*
                 (?<value> "[^"\s]+" | '[^'\s]+' | [^"'\s\[(\#,][^\s,]* )"#
    );
    // In code a bare word is a variable, and in data a comma separates the elements of a list.
    let is_password = |found: regex::Captures<'_>| {
        let (all, value) = (&found[0], &found["value"]);
        let is_value = if is_program { value.starts_with(['"', '\'']) } else { !all.contains(',') };
        is_value && content::is_literal(value) && !value.trim_matches(['"', '\'']).eq_ignore_ascii_case("password")
    };
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    lines.any(|line| content::has_url_password(line) || setting.captures_iter(line).any(is_password))
}
