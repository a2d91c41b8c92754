//! Reads `.env` files. `dotenvy` cannot: it expands every `$` outside single quotes, which cuts `pa$$word` short, and it
//! knows neither backticks nor `\r`.

use std::{collections::BTreeMap, path::Path};

use whisp_client::{output, text};

const MAX_FILE_BYTES: u64 = 1 << 20;

/// A line number and a message, which never quotes the file.
type Diagnostic = (usize, String);

struct ParsedValue<'a> {
    text: String,
    warning: Option<&'static str>,
    /// What follows its last line.
    rest: &'a str,
}

/// The variables of a file, without `PORT`. It prints its warnings.
pub(crate) fn read(path: &Path) -> Result<BTreeMap<String, String>, String> {
    let mut warnings = Vec::new();
    let variables = read_with_warnings(path, &mut warnings)?;
    warnings.iter().for_each(output::warning);
    Ok(variables)
}

pub(crate) fn read_with_warnings(path: &Path, warnings: &mut Vec<String>) -> Result<BTreeMap<String, String>, String> {
    let text = text::read(path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
    let located = |(line, message): Diagnostic| format!("{}:{line}: {message}", path.display());
    let mut diagnostics = Vec::new();
    let mut variables = parse(&text, &mut diagnostics).map_err(located)?;
    warnings.extend(diagnostics.into_iter().map(located));
    if variables.remove("PORT").is_some() {
        warnings.push(format!("PORT in {} is skipped, because Whisp sets it", path.display()));
    }
    Ok(variables)
}

fn parse(text: &str, warnings: &mut Vec<Diagnostic>) -> Result<BTreeMap<String, String>, Diagnostic> {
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
        let value = value(&rest[name.len() + 1..]).map_err(|cause| (number, cause.to_owned()))?;
        let name = name.trim_end();
        let name = name.strip_prefix("export").filter(|name| name.starts_with(is_blank)).unwrap_or(name).trim_start();
        if name != "PORT" {
            check_variable(name).map_err(|cause| (number, cause))?;
        }
        warnings.extend(value.warning.map(|warning| (number, warning.to_owned())));
        variables.insert(name.to_owned(), value.text);
        rest = value.rest.trim_start();
    }
    Ok(variables)
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() && c != '\n'
}

/// The value at the start of `text`.
fn value(text: &str) -> Result<ParsedValue<'_>, &'static str> {
    let mut characters = text.trim_start_matches(is_blank).chars();
    match characters.next() {
        Some(quote @ ('"' | '\'' | '`')) => quoted(characters.as_str(), quote),
        _ => unquoted(text),
    }
}

fn unquoted(text: &str) -> Result<ParsedValue<'_>, &'static str> {
    let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
    let comment = line.match_indices('#').map(|(at, _)| at).find(|at| line[..*at].ends_with(is_blank));
    let value = line[..comment.unwrap_or(line.len())].trim();
    if value.contains("${") {
        return Err("variables are not expanded; write the value, in single quotes to keep `${`");
    }
    // The end of wrapped base64 must not become a visible name.
    if value == "=" {
        return Err("expected NAME=VALUE; a value with several lines needs quotes");
    }
    Ok(ParsedValue { text: value.to_owned(), warning: None, rest })
}

/// `text` follows the opening `quote`.
fn quoted(text: &str, quote: char) -> Result<ParsedValue<'_>, &'static str> {
    let (mut characters, mut value) = (text.chars(), String::new());
    loop {
        match characters.next().ok_or("the quote is not closed")? {
            c if c == quote => break,
            '\\' if quote == '"' => {
                let escaped = characters.next().ok_or("the quote is not closed")?;
                match escaped {
                    'n' => value.push('\n'),
                    'r' => value.push('\r'),
                    '"' | '\\' => value.push(escaped),
                    _ => value.extend(['\\', escaped]),
                }
            }
            c => value.push(c),
        }
    }
    // Nothing is expanded, but other readers would expand this.
    let warning = (quote != '\'' && value.contains("${"))
        .then_some("variables are not expanded, so `${` is part of the value; use single quotes if you mean that");
    let (line, rest) = characters.as_str().split_once('\n').unwrap_or((characters.as_str(), ""));
    match line.trim().chars().next() {
        None | Some('#') => Ok(ParsedValue { text: value, warning, rest }),
        Some(_) => Err("text follows the closing quote"),
    }
}

/// Fails unless `name` can be that of an environment variable that a user sets.
pub(crate) fn check_variable(name: &str) -> Result<(), String> {
    let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !is_word || !name.starts_with(|c: char| !c.is_ascii_digit()) {
        // The text may be a secret that was typed in the wrong place.
        return Err("a variable's name has only letters, digits and `_`, and does not start with a digit".to_owned());
    }
    match name {
        "PORT" => Err("Whisp sets PORT itself; use --port for a server that listens elsewhere".to_owned()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_exact_and_never_expanded() {
        for (written, value, warnings) in [
            ("`it's \"x\"`", "it's \"x\"", 0),
            ("`a\nYg==\n` # c", "a\nYg==\n", 0),
            (r#""a\r\nb""#, "a\r\nb", 0),
            (r"'${B}\r#'", r"${B}\r#", 0),
            (r#""pg://${HOST}/d""#, "pg://${HOST}/d", 1),
            (r#""a\tb""#, r"a\tb", 0),
            ("a#b", "a#b", 0),
            ("pa$$word$HOME", "pa$$word$HOME", 0),
        ] {
            let mut found = Vec::new();
            let variables = parse(&format!("export\tA={written}"), &mut found).unwrap();
            assert_eq!((json!(variables), found.len()), (json!({ "A": value }), warnings), "{written}");
        }
    }

    #[test]
    fn a_dotenv_file_is_read_as_people_write_it() {
        let text =
            "# c\r\n\r\nexport A = 1 # one\r\nB=\"x\\n\\\"y\\\" # z\" # c\nC='a\\n\nb'\nD=\nE=p#q=r\rF=\"C:\\tmp\"";
        let expected = json!({ "A": "1", "B": "x\n\"y\" # z", "C": "a\\n\nb", "D": "", "E": "p#q=r", "F": "C:\\tmp" });
        assert_eq!(json!(parse(text, &mut Vec::new()).unwrap()), expected);
        let wrapped = format!("A={}\nhunter2==", "a".repeat(76));
        for (text, line, cause) in [
            ("A=1\nhunter2", 2, "NAME=VALUE"),
            ("\nA='hunter2\nB=1", 2, "not closed"),
            ("A=\"a\"hunter2", 1, "closing quote"),
            ("A=${B}/hunter2", 1, "not expanded"),
            ("A=`a\nhunter2==", 1, "not closed"),
            (wrapped.as_str(), 2, "several lines"),
            ("a hunter2=1", 1, "only letters"),
        ] {
            let error = parse(text, &mut Vec::new()).unwrap_err();
            assert!(error.0 == line && error.1.contains(cause) && !error.1.contains("hunter2"), "{error:?}");
        }
    }
}
