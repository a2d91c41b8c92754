//! `--param`, `--annotation` and their files.

use std::{
    collections::BTreeMap,
    marker::PhantomData,
    path::{Path, PathBuf},
};

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};
use protocol::entity::Parameter;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use whisp_public_api::settings::{self, Annotated, Subject};

use crate::{Error, output, platform, scalars, text};

/// Far above the 1 MB that hosts accept by default.
const MAX_FILE_BYTES: u64 = 48 << 20;

/// A JSON object whose numbers are kept exactly as written.
pub type Values = BTreeMap<String, Box<RawValue>>;

/// A parameter or an annotation of an entity.
#[derive(Debug, Serialize, Deserialize)]
pub struct Pair {
    pub key: String,
    pub value: Box<RawValue>,
    /// Whether the parameter becomes an environment variable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub init: bool,
}

pub fn pairs(values: Values) -> Vec<Pair> {
    values.into_iter().map(|(key, value)| Pair { key, value, init: false }).collect()
}

pub fn raw(value: impl Into<serde_json::Value>) -> Box<RawValue> {
    serde_json::value::to_raw_value(&value.into()).expect("a JSON value can be serialized")
}

/// The long name, short name and help of a flag.
type Flag = (&'static str, char, &'static str);

/// Names the flags of one kind of [`Assignments`].
pub trait Flags {
    const PAIR: Flag;
    const FILE: Flag;
}

#[derive(Debug)]
pub struct Parameters;

impl Flags for Parameters {
    const PAIR: Flag =
        ("param", 'p', "Set a parameter; VALUE is a decimal number or other JSON, and otherwise a string");
    const FILE: Flag = ("param-file", 'P', "Read parameters from a JSON object in FILE");
}

#[derive(Debug)]
pub struct Annotations;

impl Flags for Annotations {
    const PAIR: Flag = ("annotation", 'a', "Set an annotation; VALUE is read like that of --param");
    const FILE: Flag = ("annotation-file", 'A', "Read annotations from a JSON object in FILE");
}

/// The uses of a `KEY VALUE` flag and of its `FILE` flag. Not derived, because the later use wins across both flags.
#[derive(Debug)]
pub struct Assignments<F>(Vec<Assignment>, PhantomData<F>);

#[derive(Debug)]
enum Assignment {
    Pair(String, String),
    File(PathBuf),
}

impl<F> Assignments<F> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the files and merges everything.
    pub fn read(&self) -> Result<Values, Error> {
        let mut values = Values::new();
        for assignment in &self.0 {
            match assignment {
                Assignment::Pair(key, value) => values.extend([parse_pair(key, value)?]),
                Assignment::File(path) => values.extend(read_file(path)?),
            }
        }
        Ok(values)
    }
}

impl Assignments<Annotations> {
    /// Like [`Self::read`], with [`check_settings`] for `entity`.
    pub(crate) fn read_for(&self, entity: Annotated) -> Result<Values, Error> {
        let values = self.read()?;
        let annotations = as_annotations(&values);
        check_settings(values.keys(), &Subject::new(entity, &annotations))?;
        Ok(values)
    }
}

pub(crate) fn as_annotations(values: &Values) -> protocol::entity::Parameters {
    values.iter().map(|(key, value)| Parameter::new(key.clone(), &**value)).collect()
}

/// Warns of each of the annotations `keys` that has no effect on `subject`, and fails for an evident mistake.
pub(crate) fn check_settings<'k>(
    keys: impl IntoIterator<Item = &'k String>,
    subject: &Subject<'_>,
) -> Result<(), Error> {
    for key in keys {
        let Some(message) = settings::warning(key, subject) else { continue };
        if settings::is_mistake(key, subject) && !platform::is_wsk() {
            return Err(Error::Usage(message));
        }
        output::warning(message);
    }
    Ok(())
}

impl<F: Flags> FromArgMatches for Assignments<F> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let indices = |id| matches.indices_of(id).into_iter().flatten();
        let words: Vec<&String> = matches.get_many(F::PAIR.0).into_iter().flatten().collect();
        let pairs = words.as_chunks().0.iter().map(|&[key, value]| Assignment::Pair(key.clone(), value.clone()));
        let files = matches.get_many::<PathBuf>(F::FILE.0).into_iter().flatten().cloned().map(Assignment::File);
        let ordered: BTreeMap<usize, Assignment> =
            indices(F::PAIR.0).step_by(2).zip(pairs).chain(indices(F::FILE.0).zip(files)).collect();
        Ok(Self(ordered.into_values().collect(), PhantomData))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|updated| *self = updated)
    }
}

impl<F: Flags> Args for Assignments<F> {
    fn augment_args(command: Command) -> Command {
        let flag =
            |(long, short, help): Flag| Arg::new(long).long(long).short(short).help(help).action(ArgAction::Append);
        command
            .arg(flag(F::PAIR).num_args(2).value_names(["KEY", "VALUE"]).allow_hyphen_values(true))
            .arg(flag(F::FILE).value_name("FILE").value_parser(value_parser!(PathBuf)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// Parses the words of a flag that takes `KEY VALUE`.
pub fn parse_words(words: &[String]) -> Result<Values, Error> {
    words.as_chunks().0.iter().map(|[key, value]| parse_pair(key, value)).collect()
}

fn parse_pair(key: &str, text: &str) -> Result<(String, Box<RawValue>), Error> {
    // What follows the `=` may be a secret.
    if let Some((name, _)) = key.split_once('=') {
        let message = format!(
            "the key '{name}=...' contains '=' and took the next word as its value; to set '{name}', write a space instead"
        );
        if !platform::is_wsk() {
            return Err(Error::Usage(message));
        }
        output::warning(message);
    }
    // wsk puts quotes around text that is not JSON, so its scripts rely on escapes such as `\n`, which `CORP\nina` has
    // too. Text with which that fails, such as `CORP\ada`, is taken literally, unless it is evidently JSON with a mistake.
    let value = match (serde_json::from_str(text), serde_json::from_str::<String>(&format!("\"{text}\""))) {
        _ if scalars::stays_text(text.trim()) => raw(text),
        (Ok(json), _) => compact(json),
        (Err(_), Ok(unescaped)) if unescaped == text || platform::is_wsk() => raw(unescaped),
        (Err(_), Ok(_)) if !is_windows_path(text) => {
            return Err(Error::Usage(format!(
                r#"The value of '{key}' has a backslash that may be an escape. Write it as a JSON string, such as '"a\nb"' for a line break or '"a\\nb"' for a backslash"#
            )));
        }
        (Err(error), _) if text.trim_start().starts_with(['{', '[']) && text.contains('"') => {
            return Err(Error::Failed(format!("The value of '{key}' is not valid JSON: {error}")));
        }
        _ => raw(text),
    };
    Ok((key.to_owned(), value))
}

/// Doubled backslashes were probably written for a reader of escapes.
fn is_windows_path(text: &str) -> bool {
    let has_drive = matches!(text.as_bytes(), [drive, b':', b'\\', ..] if drive.is_ascii_alphabetic());
    (has_drive || text.starts_with(r".\") || text.starts_with(r"..\")) && !text.contains(r"\\")
}

fn read_file(path: &Path) -> Result<Values, Error> {
    let text = text::read(path, MAX_FILE_BYTES)?;
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(&text).map_err(|error| {
        // A type error would quote the file, which may hold a secret.
        let problem = if error.is_data() { "it is another JSON value".to_owned() } else { error.to_string() };
        Error::Failed(format!("File '{}' must hold a JSON object: {problem}", path.display()))
    })?;
    Ok(members.into_iter().map(|(key, value)| (key, compact(value))).collect())
}

fn compact(json: &RawValue) -> Box<RawValue> {
    // White space would count toward the host's size limits.
    RawValue::from_string(protocol::json::compact(json.get()).into_owned()).unwrap_or_else(|_| json.to_owned())
}

/// The flag `--idempotency-key`.
#[derive(Debug, clap::Args)]
pub struct IdempotencyKey {
    /// Start nothing if this key was already used for this entity, and report the first activation instead
    #[arg(id = "idempotency_key", long = "idempotency-key", value_name = "KEY", value_parser = parse_idempotency_key)]
    pub key: Option<String>,
}

pub(super) fn parse_idempotency_key(text: &str) -> Result<String, &'static str> {
    let key = text.trim();
    let is_valid = (1..=255).contains(&key.len()) && key.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    is_valid.then(|| key.to_owned()).ok_or("expected 1 to 255 printable ASCII characters")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_json_or_strings() {
        for (text, json) in [
            ("12345678901234567890123.10", "12345678901234567890123.10"),
            ("{ \"a\": [1, \"x y\"] }", r#"{"a":[1,"x y"]}"#),
            ("\"5\"", r#""5""#),
            ("007", r#""007""#),
            ("81234e5", r#""81234e5""#),
            ("1234e567", r#""1234e567""#),
            ("[81234e5]", "[81234e5]"),
            ("1e-3", "1e-3"),
            ("", r#""""#),
            ("[draft] title", r#""[draft] title""#),
            (r#""a\nb""#, r#""a\nb""#),
            (r"C:\new\table", r#""C:\\new\\table""#),
            (r"C:\dir", r#""C:\\dir""#),
            (r#"x", "other": "y"#, r#""x\", \"other\": \"y""#),
        ] {
            assert_eq!(parse_pair("k", text).unwrap().1.get(), json);
        }
        for text in [r"a\nb", r"CORP\tom", r"C:\\new", r"\bword\b"] {
            assert!(parse_pair("k", text).unwrap_err().to_string().contains("may be an escape"), "{text}");
        }
        assert!(parse_pair("k", r#"{"a": 1"#).unwrap_err().to_string().contains("'k' is not valid JSON"));
    }

    #[test]
    fn the_later_flag_wins() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("p.json");
        std::fs::write(&path, "\u{feff}{\r\n\"a\": 2,\r\n\"b\": 2\r\n}\r\n").unwrap();
        let words = ["x", "-p", "a", "1", "-P", path.to_str().unwrap(), "--param", "b", "-3", "-p", "c", "--x"];
        let matches = Assignments::<Parameters>::augment_args(Command::new("x")).get_matches_from(words);
        let values = Assignments::<Parameters>::from_arg_matches(&matches).unwrap().read().unwrap();
        assert_eq!(serde_json::to_string(&values).unwrap(), r#"{"a":2,"b":-3,"c":"--x"}"#);
    }
}
