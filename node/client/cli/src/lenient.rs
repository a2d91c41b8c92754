//! Makes flags and environment variables accept what people type.

use std::{
    convert::Infallible,
    ffi::{OsStr, OsString},
};

use clap::{
    Arg, Command, FromArgMatches,
    builder::{PossibleValue, TypedValueParser, ValueParser},
};
use protocol::size::SizeText;
use whisp_base::units::HumanSize;

/// Parses `arguments` by the grammar `command`. The enumerations and booleans of every subcommand may have any letter
/// case.
pub fn parse<P: FromArgMatches>(
    command: Command,
    arguments: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<P, clap::Error> {
    let mut command = any_case(command);
    let mut matches = command.try_get_matches_from_mut(arguments)?;
    P::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

fn any_case(command: Command) -> Command {
    command.mut_subcommands(any_case).mut_args(|argument| {
        if !argument.get_action().takes_values() {
            argument
        } else if argument.get_value_parser().type_id() == ValueParser::bool().type_id() {
            argument.value_parser(|text: &str| boolean(text).ok_or(format!("expected {BOOLEANS}")))
        } else {
            argument.ignore_case(true)
        }
    })
}

/// Parses a boolean setting, in any letter case.
pub fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// What [`boolean`] accepts, for error messages.
pub const BOOLEANS: &str = "true or false, yes or no, on or off, 1 or 0";

/// A value parser that ignores surrounding white space, such as the carriage return in a Windows environment file.
#[derive(Clone)]
pub struct Trimmed<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for Trimmed<P> {
    type Value = P::Value;

    fn parse_ref(&self, command: &Command, argument: Option<&Arg>, value: &OsStr) -> Result<P::Value, clap::Error> {
        self.0.parse_ref(command, argument, value.to_str().map_or(value, |text| text.trim().as_ref()))
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

/// Rewrites a size such as `0.5MiB` in the stricter syntax of OpenWhisk's API. Other text is left for the node to judge.
pub(super) fn api_size(text: &str) -> Result<String, Infallible> {
    Ok(match (text.parse::<SizeText>(), text.parse()) {
        (Err(_), Ok(HumanSize(size))) => match size.bytes() {
            bytes if bytes.is_multiple_of(1 << 20) => format!("{} MB", bytes >> 20),
            bytes if bytes.is_multiple_of(1 << 10) => format!("{} KB", bytes >> 10),
            bytes => format!("{bytes} B"),
        },
        _ => text.to_owned(),
    })
}
