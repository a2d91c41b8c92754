//! Reads a map's inputs in one pass. They go to a temporary file, so memory does not grow with their number, and
//! nothing is sent unless all are valid.

mod csv;
mod cursor;
mod delimiter;
mod empty_rows;
mod header;
mod json;
mod non_data;
mod rows;
mod spool;

use std::{
    io::{self, IsTerminal, Read},
    path::{Path, PathBuf},
};

pub(super) use self::spool::Spool;
use self::{
    cursor::Cursor,
    empty_rows::{EmptyRows, Gap},
    non_data::NonDataCheck,
};
use super::api::Limits;
use crate::{Error, output, platform, progress::Progress};

/// Indentation may make the text of an input this many times as long as its limit.
const MAX_PADDING: usize = 8;

#[derive(Debug, clap::Args)]
pub(super) struct InputFile {
    /// A file with JSON Lines, a JSON array, or CSV; - is standard input
    #[arg(value_name = "INPUTS")]
    path: PathBuf,
    /// The format of the inputs [default: by the file's extension and first line]
    #[arg(long)]
    format: Option<Format>,
    /// What separates the columns of CSV: one character, or "tab" [default: by the header]
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter::parse)]
    delimiter: Option<u8>,
    /// The first row of CSV names the columns [default: if that is evident]
    #[arg(long)]
    header: bool,
    /// The first row of CSV is an input; each row becomes an array of strings, or a string if there is one column
    #[arg(long, conflicts_with = "header")]
    no_header: bool,
    /// What to do with empty rows between the inputs of CSV or text [default: refuse the file]
    #[arg(long, value_name = "CHOICE")]
    empty_rows: Option<EmptyRows>,
    /// Also run the rows that look like totals, units, or failed results of another map [default: refuse the file]
    #[arg(long)]
    all_rows: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// A JSON value on each line
    #[value(alias = "ndjson")]
    Jsonl,
    /// One JSON array
    Json,
    /// A header and rows; each row becomes an object of strings
    #[value(alias = "tsv")]
    Csv,
    /// Each line becomes a string
    Text,
}

/// Why the inputs cannot be used.
#[derive(Debug)]
enum InputError {
    Invalid { line: u64, problem: String },
    Unreadable(io::Error),
    Spool(io::Error),
}

fn invalid(line: u64, problem: impl Into<String>) -> InputError {
    InputError::Invalid { line, problem: problem.into() }
}

impl InputFile {
    /// Reads and checks all inputs.
    pub fn check(&self, limits: Limits) -> Result<Spool, Error> {
        let is_stdin = self.path == Path::new("-");
        if !is_stdin && self.path.is_dir() {
            return Err(Error::Usage(format!(
                "'{}' is a folder, and a map uploads no files; put them where the action can read them, such as S3, \
                 and pass a list of their URLs with --format text",
                self.path.display()
            )));
        }
        let source: Box<dyn Read> = if is_stdin {
            Box::new(io::stdin().lock())
        } else {
            Box::new(platform::open_input(&self.path).map_err(|error| Error::unreadable(&self.path, &error))?)
        };
        let is_typed = is_stdin && io::stdin().is_terminal();
        let progress = Progress::bytes("checking the inputs", None, !is_typed);
        let read = self.read(Box::new(progress.wrap_read(source)), limits);
        drop(progress);

        let name = if is_stdin { "standard input".to_owned() } else { self.path.display().to_string() };
        let spool = read.map_err(|error| match error {
            InputError::Invalid { line, problem } => Error::Usage(format!("{name}, line {line}: {problem}")),
            InputError::Unreadable(error) => Error::unreadable(&self.path, &error),
            InputError::Spool(error) => spool::failure(error),
        })?;
        if spool.count() == 0 {
            output::warning(format_args!("{name}: there are no inputs"));
        }
        Ok(spool)
    }

    fn read(&self, source: Box<dyn Read>, limits: Limits) -> Result<Spool, InputError> {
        let mut cursor = Cursor::new(source, limits.max_input_bytes.saturating_mul(MAX_PADDING))?;
        let mut spool = Spool::new(limits).map_err(InputError::Spool)?;
        let (format, gap) = (self.choose_format(&cursor.preview())?, Gap::new(self.empty_rows));
        match format {
            Format::Jsonl | Format::Json | Format::Text if self.header => {
                return Err(invalid(1, "only CSV has a header; pass --format csv, or leave out --header"));
            }
            Format::Jsonl => json::read_lines(&mut cursor, &mut spool)?,
            Format::Json => json::read_array(&mut cursor, &mut spool)?,
            Format::Csv => {
                let delimiter = delimiter::choose(&mut cursor, self.delimiter, self.extension() == "tsv")?;
                let non_data = (!self.all_rows).then(NonDataCheck::default);
                csv::read(&mut cursor, delimiter, self.has_header(), gap, non_data, &mut spool)?;
            }
            Format::Text => read_text(&mut cursor, gap, &mut spool)?,
        }
        match spool.first_failure_line.filter(|_| !self.all_rows) {
            Some(line) => Err(invalid(
                line,
                "this looks like a failed result of another map; complete that map with `whisp map rerun`, or pass \
                 --all-rows if it is an input",
            )),
            None => Ok(spool),
        }
    }

    fn choose_format(&self, preview: &str) -> Result<Format, InputError> {
        if let Some((before, _)) = preview.split_once('\0') {
            let line = 1 + before.matches('\n').count() as u64;
            return Err(invalid(line, "a NUL byte is not text; unpack the file, or export it as CSV or JSON in UTF-8"));
        }
        if let Some(format) =
            self.format.or((self.delimiter.is_some() || self.has_header().is_some()).then_some(Format::Csv))
        {
            return Ok(format);
        }
        let first = preview.trim_start().split(['\n', '\r']).next().unwrap_or_default().trim_end();
        let is_json = protocol::json::RawJson::parse(first).is_ok();
        match (self.extension().as_str(), first.chars().next()) {
            ("csv" | "tsv", _) => Ok(Format::Csv),
            ("jsonl" | "ndjson", _) if first != "[" => Ok(Format::Jsonl),
            (_, Some('[')) => Ok(Format::Json),
            ("json", _) | (_, Some('{') | None) => Ok(Format::Jsonl),
            // A string could also be the header of one column.
            _ if is_json && !first.starts_with('"') => Ok(Format::Jsonl),
            // Prose has commas too.
            (extension, _) if delimiter::of(first).is_some_and(|it| it != b',' || extension != "txt") => {
                Ok(Format::Csv)
            }
            _ => Err(invalid(
                1,
                "the format is ambiguous; pass --header if the first line names columns, --format text if each line \
                 is an input, or --format jsonl",
            )),
        }
    }

    fn has_header(&self) -> Option<bool> {
        (self.header || self.no_header).then_some(self.header)
    }

    fn extension(&self) -> String {
        self.path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase()
    }
}

/// Each line is a string.
fn read_text(cursor: &mut Cursor, mut gap: Gap, spool: &mut Spool) -> Result<(), InputError> {
    let mut json = String::new();
    while cursor.peek()?.is_some() {
        let line = cursor.begin_input();
        cursor.keep_while(|byte| !cursor::is_newline(byte))?;
        match cursor.kept_text()? {
            text if text.trim().is_empty() => gap.add(line),
            text => {
                gap.close(r#""""#, spool)?;
                json.clear();
                protocol::json::push_string(&mut json, text);
                spool.push(line, &json)?;
            }
        }
        cursor.skip_line_end()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
