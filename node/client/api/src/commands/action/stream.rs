//! `whisp action stream`.

use std::io::{self, IsTerminal, Write};

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde_json::{Value, json};

use crate::{
    ApiError, Collection, Connection, DEFAULT_NAMESPACE, Error, Method, Route,
    client::ACTIVATION_ID,
    client::refusal::{Explanation, Request},
    client::web::{WebRequest, WebResponse},
    commands::{
        entity::Target,
        values::{Assignments, Parameters},
    },
    output::{self, clean, clean_lines},
};

const READ_SIZE: usize = 64 << 10;
const BAD_REQUEST: u16 = 400;

#[derive(Debug, clap::Args)]
pub struct Stream {
    /// The web action, as [/NAMESPACE/][PACKAGE/]NAME
    name: String,
    #[command(flatten)]
    parameters: Assignments<Parameters>,
    /// Send a request header
    #[arg(short = 'H', long, value_name = "NAME: VALUE", value_parser = parse_header)]
    header: Vec<(HeaderName, HeaderValue)>,
    /// Send your key, for require-whisk-auth; the action can read it
    #[arg(long)]
    send_key: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Stream {
    pub fn run(self) -> Result<(), Error> {
        let target = Target::new(&self.connection, Collection::Actions, &self.name)?;
        let parameters = Some(self.parameters.read()?).filter(|parameters| !parameters.is_empty());
        let request = WebRequest {
            route: route(&target).map_err(target.unable("stream"))?,
            headers: HeaderMap::from_iter(self.header),
            json: parameters.map(|parameters| serde_json::to_vec(&parameters).expect("parameters are JSON")),
            sends_key: self.send_key,
        };
        // The platform refuses a parameter as it does for an invocation.
        let url = target.client.url(&target.name.route(Collection::Actions));
        let invocation = Request { method: Method::POST, url, json: request.json.clone().map(Into::into) };
        let explain = |body: &[u8]| target.client.explain(&invocation, BAD_REQUEST, body);
        let response = target.client.call_web(request);
        response.and_then(|response| print(response, target.json, explain)).map_err(target.unable("stream"))
    }
}

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), &'static str> {
    let parsed = text.split_once(':').and_then(|(name, value)| Some((name.parse().ok()?, value.trim().parse().ok()?)));
    parsed.ok_or("write it like 'Accept: text/event-stream'")
}

fn route(Target { client, name, .. }: &Target) -> Result<Route, Error> {
    let namespace = if name.namespace == DEFAULT_NAMESPACE { client.namespace()? } else { name.namespace.clone() };
    // With the extension, a name that itself ends in one is not mistaken.
    let action = format!("{}.http", name.entity);
    Ok(Route::new(["web", &namespace, name.package.as_deref().unwrap_or("default"), &action]))
}

/// Prints the body as it arrives, whatever the status.
fn print(
    mut response: WebResponse,
    as_json: bool,
    explain: impl Fn(&[u8]) -> Option<Explanation>,
) -> Result<(), Error> {
    let (status, id) = (response.status(), response.header(ACTIVATION_ID).map(str::to_owned));
    if as_json {
        json_line(&json!({ "activationId": id, "contentType": response.header("content-type"), "status": status }))?;
    }
    let is_raw = !as_json && !io::stdout().is_terminal();
    let (mut buffer, mut text) = (vec![0; READ_SIZE], TextDecoder::default());
    let mut refusal = Vec::new();
    let ended = loop {
        let read = response.read(&mut buffer);
        let bytes = &buffer[..*read.as_ref().unwrap_or(&0)];
        if status == BAD_REQUEST && id.is_none() && refusal.len() < READ_SIZE {
            refusal.extend_from_slice(bytes);
        }
        if is_raw {
            write(bytes)?;
        } else {
            print_text(&text.decode(bytes), as_json)?;
        }
        if bytes.is_empty() {
            break read;
        }
    };
    if as_json {
        json_line(&json!({ "complete": ended.is_ok() }))?;
    }
    let record = id.map(|id| format!("see `whisp activation get {}`", clean(&id)));
    match ended {
        Err(cause) => {
            let step = record.map(|record| format!("; {record}")).unwrap_or_default();
            Err(Error::Failed(format!("The response broke off ({cause}){step}")))
        }
        Ok(_) if status >= 400 => {
            if let Some(Explanation { cause, remedy }) = explain(&refusal) {
                return Err(ApiError { status, message: cause, code: None, hint: remedy }.into());
            }
            let hint = record.or_else(|| (status == 404).then(|| "check that it exists and has --web true".to_owned()));
            Err(ApiError { status, message: format!("The response has the status {status}"), code: None, hint }.into())
        }
        Ok(_) => Ok(()),
    }
}

fn print_text(text: &str, as_json: bool) -> Result<(), Error> {
    match text {
        "" => Ok(()),
        text if as_json => json_line(&json!({ "data": text })),
        text => write(clean_lines(&text.replace("\r\n", "\n")).as_bytes()),
    }
}

/// JSON escapes only some control characters; the others can occur in strings alone.
fn json_line(value: &Value) -> Result<(), Error> {
    let escape = |c: char| if c.is_control() { format!("\\u{:04x}", c as u32) } else { c.to_string() };
    output::line(&value.to_string().chars().map(escape).collect::<String>())
}

fn write(bytes: &[u8]) -> Result<(), Error> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Error::OutputClosed,
        _ => Error::Failed(format!("Unable to write the output: {error}")),
    })
}

/// Decodes UTF-8 whose characters may be split between reads. Invalid bytes are replaced.
#[derive(Default)]
struct TextDecoder {
    pending: Vec<u8>,
}

impl TextDecoder {
    /// Empty `bytes` end the text.
    fn decode(&mut self, bytes: &[u8]) -> String {
        self.pending.extend_from_slice(bytes);
        let tail = self.pending.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
        let is_unfinished = !bytes.is_empty() && str::from_utf8(tail).is_err_and(|error| error.error_len().is_none());
        let end = self.pending.len() - if is_unfinished { tail.len() } else { 0 };
        let text = String::from_utf8_lossy(&self.pending[..end]).into_owned();
        self.pending.drain(..end);
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_survive_every_split() {
        let bytes = ["aé😀".as_bytes(), b"\xff!\xf0\x9f"].concat();
        for step in 1..=bytes.len() {
            let mut decoder = TextDecoder::default();
            let text: String = bytes.chunks(step).chain([&[][..]]).map(|piece| decoder.decode(piece)).collect();
            assert_eq!(text, "aé😀\u{fffd}!\u{fffd}", "{step}");
        }
    }
}
