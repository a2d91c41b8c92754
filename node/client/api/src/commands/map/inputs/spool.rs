//! The checked inputs, in a temporary file that has no name. Each line is the JSON array of one upload request.

use std::{
    env,
    fs::File,
    io::{self, BufRead, BufReader, Seek, Write},
};

use indicatif::HumanBytes;

use super::{InputError, Limits, invalid};
use crate::Error;

/// Room for the text around a request's array.
const ENVELOPE_BYTES: usize = 64;

pub(in crate::commands::map) struct Spool {
    limits: Limits,
    file: File,
    /// The index of each written chunk's first input.
    starts: Vec<u64>,
    /// The array that is being filled, without its closing bracket.
    chunk: String,
    chunk_start: u64,
    count: u64,
    /// What the inputs count against the quota.
    bytes: u64,
    /// Where the first input begins that looks like a failed result of a map.
    pub(super) first_failure_line: Option<u64>,
}

impl Spool {
    pub(super) fn new(limits: Limits) -> io::Result<Self> {
        let file = tempfile::tempfile()?;
        Ok(Self {
            limits,
            file,
            starts: Vec::new(),
            chunk: String::new(),
            chunk_start: 0,
            count: 0,
            bytes: 0,
            first_failure_line: None,
        })
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// Adds the input that begins on `line`. `json` is valid and compact.
    pub(super) fn push(&mut self, line: u64, json: &str) -> Result<(), InputError> {
        self.bytes += json.len() as u64 + self.limits.bytes_per_input;
        self.check_limits(json.len()).map_err(|problem| invalid(line, problem))?;
        let is_too_long = self.chunk.len() + json.len() + ENVELOPE_BYTES > self.limits.max_request_bytes;
        if is_too_long || self.count - self.chunk_start >= self.limits.max_request_inputs {
            self.write_chunk().map_err(InputError::Spool)?;
        }
        self.chunk.push(if self.chunk.is_empty() { '[' } else { ',' });
        self.chunk.push_str(json);
        self.count += 1;
        Ok(())
    }

    /// Calls `send` with the index of each chunk's first input, and its array.
    pub fn for_each_chunk(mut self, mut send: impl FnMut(u64, &str) -> Result<(), Error>) -> Result<(), Error> {
        self.write_chunk().map_err(failure)?;
        self.file.rewind().map_err(failure)?;
        for (from, chunk) in self.starts.into_iter().zip(BufReader::new(self.file).lines()) {
            send(from, &chunk.map_err(failure)?)?;
        }
        Ok(())
    }

    fn check_limits(&self, size: usize) -> Result<(), String> {
        let Limits { max_inputs, max_input_bytes, parameter_bytes, max_bytes, .. } = self.limits;
        if size + parameter_bytes > max_input_bytes {
            let shared = (parameter_bytes > 0).then(|| format!(", of which the parameters take {parameter_bytes}"));
            let limit = format!("{max_input_bytes}{}", shared.unwrap_or_default());
            return Err(format!("the input has {size} bytes, and the limit is {limit}; pass large data by URL"));
        }
        if self.count >= max_inputs {
            return Err(format!("a map can have at most {max_inputs} inputs; split the file"));
        }
        if self.bytes > max_bytes {
            let quota = HumanBytes(max_bytes);
            return Err(format!("the inputs exceed the namespace's quota of {quota} (maps.max_size); split the file"));
        }
        Ok(())
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        if !self.chunk.is_empty() {
            writeln!(self.file, "{}]", self.chunk)?;
            self.chunk.clear();
            self.starts.push(self.chunk_start);
            self.chunk_start = self.count;
        }
        Ok(())
    }
}

pub(super) fn failure(error: io::Error) -> Error {
    Error::Failed(format!("Unable to keep the inputs in the temporary folder {}: {error}", env::temp_dir().display()))
}
