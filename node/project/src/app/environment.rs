//! The environment variables of `whisp app deploy`.

use std::{collections::BTreeMap, env, path::PathBuf};

use serde_json::{Value, json};
use whisp_client::{output, text};

use super::settings::check_variable;
use crate::host::Parameter;

const MAX_FILE_BYTES: u64 = 1 << 20;
const HEADING: &str = "Environment (kept by later deployments)";

#[derive(clap::Args)]
pub(super) struct Flags {
    /// Set a variable; without a value, copy it from this shell
    #[arg(short, long, value_name = "NAME[=VALUE]", help_heading = HEADING)]
    env: Vec<String>,
    /// Set the variables of a file with NAME=VALUE lines, such as .env
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    env_file: Vec<PathBuf>,
    /// Remove a variable
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    unset_env: Vec<String>,
}

/// The variables to set, and with `None` those to remove.
#[derive(Default)]
pub(super) struct Changes(BTreeMap<String, Option<String>>);

impl Flags {
    pub fn read(&self) -> Result<Changes, String> {
        let mut changes = BTreeMap::new();
        for path in &self.env_file {
            let text = text::read(path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
            let mut variables = parse(&text).map_err(|(line, cause)| format!("{}:{line}: {cause}", path.display()))?;
            if variables.remove("PORT").is_some() {
                output::warning(format_args!("PORT in {} is skipped, because Whisp sets it", path.display()));
            }
            changes.extend(variables.into_iter().map(|(name, value)| (name, Some(value))));
        }
        for flag in &self.env {
            let (name, value) = flag.split_once('=').map_or((flag.as_str(), None), |(name, value)| (name, Some(value)));
            check_variable(name).map_err(|cause| format!("--env: {cause}"))?;
            let value = value.map(str::to_owned).or_else(|| env::var(name).ok());
            let value =
                value.ok_or_else(|| format!("--env {name}: this shell has no such variable; write {name}=VALUE"))?;
            changes.insert(name.to_owned(), Some(value));
        }
        changes.extend(self.unset_env.iter().map(|name| (name.clone(), None)));
        Ok(Changes(changes))
    }
}

impl Changes {
    pub fn sets_any(&self) -> bool {
        self.0.values().any(Option::is_some)
    }

    /// The parameters that replace the `stored` ones, or `None` if those stay. Ciphertexts are sent back as they are.
    pub fn apply(&self, stored: &[Parameter]) -> Option<Value> {
        for (name, _) in
            self.0.iter().filter(|(name, value)| value.is_none() && !stored.iter().any(|it| it.key == **name))
        {
            output::warning(format_args!("the app has no variable {name} of its own to remove"));
        }
        let kept = stored.iter().filter(|parameter| !self.0.contains_key(&parameter.key)).map(|parameter| {
            let mut kept = json!({ "key": parameter.key, "value": parameter.json(), "init": parameter.init });
            if let Some(key) = &parameter.encryption {
                kept["encryption"] = json!(key);
            }
            kept
        });
        let set = self.0.iter().filter_map(|(name, value)| Some(json!({ "key": name, "value": value.as_ref()? })));
        (!self.0.is_empty()).then(|| kept.chain(set).collect())
    }
}

/// Reads a dotenv file. An error has its line, and never quotes the file.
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

    #[test]
    fn other_variables_are_kept_with_their_encryption() {
        let stored = json!([{ "key": "A", "value": "c", "encryption": "aes-128" }, { "key": "B", "value": "b" }]);
        let stored: Vec<Parameter> = serde_json::from_str(&stored.to_string()).unwrap();
        assert_eq!(Changes::default().apply(&stored), None);
        let changes = Changes([("B".to_owned(), None), ("C".to_owned(), Some("1".to_owned()))].into());
        let kept = json!({ "key": "A", "value": "c", "init": false, "encryption": "aes-128" });
        assert_eq!(changes.apply(&stored), Some(json!([kept, { "key": "C", "value": "1" }])));
    }
}
