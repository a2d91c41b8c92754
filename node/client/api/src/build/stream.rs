//! Reads the response to a `PUT` with `stream=true`: JSON lines during a build, and otherwise an ordinary response.

use std::{
    io::{self, BufRead, BufReader, Read},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::Duration,
};

use reqwest::header::{CONTENT_TYPE, HeaderMap};
use whisp_public_api::bodies::builds::{BuildLine, StreamedResponse};

use super::printer::BuildPrinter;
use crate::{
    Client, Error, Reply,
    client::{OpenResponse, RawReply},
};

/// A node sends a heartbeat every 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The last line has the action with its parameters.
const MAX_LINE_BYTES: u64 = 64 << 20;
const MAX_WARNINGS: usize = 1000;

/// Prints the build's output, and returns the outcome with the host's warnings.
pub(super) fn receive(
    client: &Client,
    open: OpenResponse,
    mut printer: BuildPrinter,
) -> Result<(Reply, Vec<String>), Error> {
    let content_type = open.response.headers().get(CONTENT_TYPE);
    if !content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/x-ndjson")) {
        let reply = client.reply(client.read_body(open)?);
        printer.finish(&reply);
        return Ok((reply, Vec::new()));
    }
    let mut warnings = Vec::new();
    let result = follow(open.response, IDLE_TIMEOUT, &mut |line| printer.line(line), &mut warnings)
        .map_err(|cause| client.interrupted(&cause))?;
    let raw = RawReply {
        request: open.request,
        status: result.status,
        headers: HeaderMap::new(),
        body: result.body.get().into(),
    };
    client.trace(open.started, &raw);
    let reply = client.reply(raw);
    printer.finish(&reply);
    Ok((reply, warnings))
}

fn follow(
    body: impl Read + Send + 'static,
    timeout: Duration,
    print: &mut dyn FnMut(&str),
    warnings: &mut Vec<String>,
) -> Result<StreamedResponse, String> {
    let lines = lines(body).map_err(|error| error.to_string())?;
    loop {
        let line = lines.recv_timeout(timeout).map_err(|error| match error {
            RecvTimeoutError::Timeout => format!("the host sent nothing for {} s", timeout.as_secs()),
            RecvTimeoutError::Disconnected => "the connection ended during the build".to_owned(),
        })?;
        let event: BuildLine =
            serde_json::from_slice(&line).map_err(|_| "the build's output is malformed or cut off")?;
        event.output.as_deref().into_iter().for_each(&mut *print);
        if warnings.len() < MAX_WARNINGS {
            warnings.extend(event.warning);
        }
        if let Some(result) = event.result {
            return Ok(result);
        }
    }
}

/// Reads on another thread, because a blocking response has no timeout for a single read.
fn lines(body: impl Read + Send + 'static) -> io::Result<Receiver<Vec<u8>>> {
    let (sender, lines) = mpsc::sync_channel(1);
    let mut reader = BufReader::new(body);
    thread::Builder::new().name("build output".to_owned()).spawn(move || {
        loop {
            let mut line = Vec::new();
            let read = reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line);
            if !matches!(read, Ok(1..)) || sender.send(line).is_err() {
                return;
            }
        }
    })?;
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &str =
        "{\"heartbeat\":true}\n{\"warning\":\"old\"}\n{\"result\":{\"status\":400,\"body\":{\"a\":1.10}}}";

    #[test]
    fn only_a_complete_result_is_an_outcome() {
        let mut warnings = Vec::new();
        let result = follow(STREAM.as_bytes(), IDLE_TIMEOUT, &mut |_| {}, &mut warnings).unwrap();
        assert_eq!((result.status, result.body.get(), warnings), (400, "{\"a\":1.10}", vec!["old".to_owned()]));
        for length in 0..STREAM.len() {
            assert!(
                follow(&STREAM.as_bytes()[..length], IDLE_TIMEOUT, &mut |_| {}, &mut Vec::new()).is_err(),
                "{length}"
            );
        }
    }

    #[test]
    fn a_silent_host_is_given_up() {
        let (reader, _writer) = io::pipe().unwrap();
        assert!(follow(reader, Duration::ZERO, &mut |_| {}, &mut Vec::new()).unwrap_err().contains("sent nothing"));
    }
}
