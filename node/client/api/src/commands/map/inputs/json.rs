//! JSON Lines and JSON arrays. Each value is delimited here, so that its size is bounded, and then validated by the
//! parser that the host uses. Numbers keep their exact text.

use protocol::json::{Members, ObjectError, compact, non_finite_number};

use super::{
    InputError, Spool,
    cursor::{Cursor, is_newline},
    invalid,
};

/// A value may span lines, as in the output of `jq`.
pub(super) fn read_lines(cursor: &mut Cursor, spool: &mut Spool) -> Result<(), InputError> {
    while skip_space(cursor)?.is_some() {
        read_value(cursor, spool)?;
        if !cursor.skip_while(|byte| byte == b' ' || byte == b'\t')?.is_none_or(is_newline) {
            return Err(invalid(
                cursor.line(),
                "text follows the value; JSON Lines has one on each line, and no commas",
            ));
        }
    }
    Ok(())
}

pub(super) fn read_array(cursor: &mut Cursor, spool: &mut Spool) -> Result<(), InputError> {
    if !skip_token(cursor, b'[')? {
        return Err(invalid(cursor.line(), "expected a JSON array; for a value on each line, pass --format jsonl"));
    }
    while !skip_token(cursor, b']')? {
        if cursor.peek()?.is_none() {
            return Err(invalid(cursor.line(), "the array lacks its closing ']'"));
        }
        read_value(cursor, spool)?;
        if !skip_token(cursor, b',')? && !matches!(cursor.peek()?, Some(b']') | None) {
            return Err(invalid(cursor.line(), "expected ',' or ']' after an element of the array"));
        }
    }
    if skip_space(cursor)?.is_some() {
        return Err(invalid(cursor.line(), "text follows the array; if each line is an input, pass --format jsonl"));
    }
    Ok(())
}

fn read_value(cursor: &mut Cursor, spool: &mut Spool) -> Result<(), InputError> {
    let line = cursor.begin_input();
    let mut nesting = Nesting::default();
    cursor.keep_while(|byte| nesting.continues_with(byte))?;
    let text = cursor.kept_text()?;
    if text.is_empty() {
        return Err(invalid(line, "expected a JSON value"));
    }
    match Members::parse(text) {
        Ok(members) if is_failed_result(&members) => {
            spool.first_failure_line = spool.first_failure_line.or(Some(line));
            spool.push(line, &compact(text))
        }
        Ok(_) | Err(ObjectError::NotAnObject) => spool.push(line, &compact(text)),
        Err(ObjectError::Syntax(error)) => Err(syntax_error(line, text, &error)),
        Err(error @ ObjectError::TooDeep) => Err(invalid(line, error.to_string())),
    }
}

/// Whether a map prints this for a failed input, as a result or as the API's entry.
fn is_failed_result(members: &Members<'_>) -> bool {
    let has = |name: &str| members.get(name).is_some();
    let is_entry = has("index") && has("status") && has("result");
    members.len() == 1 && has("error") || is_entry && members.get("success").is_some_and(|it| it.get() == "false")
}

/// The parser's position is relative to the value, which begins on `line`.
fn syntax_error(line: u64, text: &str, error: &serde_json::Error) -> InputError {
    if error.is_eof() {
        return invalid(line, "invalid JSON: the value lacks a closing bracket or quotation mark");
    }
    let message = non_finite_number(text, error).unwrap_or_else(|| error.to_string());
    let problem = message.split(" at line ").next().unwrap_or_default();
    let place = match error.line() as u64 {
        0 | 1 => format!("at byte {} of the value", error.column()),
        later => format!("on line {}", line + later - 1),
    };
    invalid(line, format!("invalid JSON: {problem} {place}"))
}

fn skip_space(cursor: &mut Cursor) -> Result<Option<u8>, InputError> {
    cursor.skip_while(|byte| byte.is_ascii_whitespace())
}

fn skip_token(cursor: &mut Cursor, token: u8) -> Result<bool, InputError> {
    skip_space(cursor)?;
    cursor.skip(token)
}

/// Finds the end of a value.
#[derive(Default)]
struct Nesting {
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    fn continues_with(&mut self, byte: u8) -> bool {
        if self.in_string {
            self.in_string = byte != b'"' || self.is_escaped;
            self.is_escaped = byte == b'\\' && !self.is_escaped;
            return !is_newline(byte);
        }
        match byte {
            b',' | b']' | b'}' | b' ' | b'\t' | b'\n' | b'\r' if self.depth == 0 => return false,
            b'"' => self.in_string = true,
            b'[' | b'{' => self.depth += 1,
            b']' | b'}' => self.depth -= 1,
            _ => {}
        }
        true
    }
}
