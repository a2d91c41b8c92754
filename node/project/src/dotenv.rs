//! Reads `.env` files.

use std::{collections::BTreeMap, path::Path};

use whisp_client::{output, text};

use crate::app::settings::check_variable;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// The variables of a file, without `PORT`.
pub(crate) fn read(path: &Path) -> Result<BTreeMap<String, String>, String> {
    let text = text::read(path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
    let mut variables = parse(&text).map_err(|(line, cause)| format!("{}:{line}: {cause}", path.display()))?;
    if variables.remove("PORT").is_some() {
        output::warning(format_args!("PORT in {} is skipped, because Whisp sets it", path.display()));
    }
    Ok(variables)
}

/// An error has its line, and never quotes the file.
fn parse(text: &str) -> Result<BTreeMap<String, String>, (usize, String)> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (mut variables, mut rest) = (BTreeMap::new(), text.trim_start());
    while !rest.is_empty() {
        let number = text[..text.len() - rest.len()].matches('\n').count() + 1;
        let line = rest.split('\n').next().unwrap_or(rest);
        if line.starts_with('#') {
            rest = rest[line.len()..].trim_start();
            continue;
        }
        let (name, _) = line.split_once('=').ok_or((number, "expected NAME=VALUE".to_owned()))?;
        let (value, after) = value(&rest[name.len() + 1..]).map_err(|cause| (number, cause.to_owned()))?;
        let name = name.strip_prefix("export ").unwrap_or(name).trim();
        if name != "PORT" {
            check_variable(name).map_err(|cause| (number, cause))?;
        }
        variables.insert(name.to_owned(), value);
        rest = after.trim_start();
    }
    Ok(variables)
}

/// The value at the start of `text`, and what follows its last line.
fn value(text: &str) -> Result<(String, &str), &'static str> {
    let is_blank = |c: char| c.is_whitespace() && c != '\n';
    let mut characters = text.trim_start_matches(is_blank).chars();
    let Some(quote @ ('"' | '\'')) = characters.next() else {
        let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
        let comment = line.match_indices('#').map(|(at, _)| at).find(|at| line[..*at].ends_with(is_blank));
        return match line[..comment.unwrap_or(line.len())].trim() {
            value if value.contains("${") => Err("variables are not expanded; write the value, in quotes to keep `${`"),
            value => Ok((value.to_owned(), rest)),
        };
    };
    let mut value = String::new();
    loop {
        match characters.next().ok_or("the quote is not closed")? {
            c if c == quote => break,
            '\\' if quote == '"' => match characters.next().ok_or("the quote is not closed")? {
                'n' => value.push('\n'),
                c @ ('"' | '\\') => value.push(c),
                c => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
    let (line, rest) = characters.as_str().split_once('\n').unwrap_or((characters.as_str(), ""));
    match line.trim().chars().next() {
        None | Some('#') => Ok((value, rest)),
        Some(_) => Err("text follows the closing quote"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_dotenv_file_is_read_as_people_write_it() {
        let text =
            "# c\r\n\r\nexport A = 1 # one\r\nB=\"x\\n\\\"y\\\" # z\" # c\nC='a\\n\nb'\nD=\nE=p#q=r\rF=\"C:\\tmp\"";
        let expected = json!({ "A": "1", "B": "x\n\"y\" # z", "C": "a\\n\nb", "D": "", "E": "p#q=r", "F": "C:\\tmp" });
        assert_eq!(json!(parse(text).unwrap()), expected);
        for (text, line, cause) in [
            ("A=1\nhunter2", 2, "NAME=VALUE"),
            ("\nA='hunter2\nB=1", 2, "not closed"),
            ("A=\"a\"hunter2", 1, "closing quote"),
            ("A=${B}/hunter2", 1, "not expanded"),
            ("a hunter2=1", 1, "only letters"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.0 == line && error.1.contains(cause) && !error.1.contains("hunter2"), "{error:?}");
        }
    }
}
