//! Rotel, an OpenTelemetry collector. It prints the spans that it receives, and tests read them from its log.

use std::{collections::HashMap, net::SocketAddr, process::Command, time::Duration};

use super::{ServerProcess, Signal, free_address, installed};
use crate::wait;

pub struct Rotel {
    process: ServerProcess,
    command: Command,
    address: SocketAddr,
}

/// A span's printed fields, such as `ID` and `Parent ID`, with its attributes and those of its resource.
pub type Span = HashMap<String, String>;

impl Rotel {
    pub fn start() -> Option<Self> {
        let (mut command, address) = (Command::new(installed("rotel")?.join("rotel-agent")), free_address());
        command
            .args(["start", "--exporter", "blackhole", "--debug-log", "traces", "--debug-log-verbosity", "detailed"])
            .args(["--otlp-grpc-endpoint", &free_address().to_string()])
            .args(["--otlp-http-endpoint", &address.to_string()]);
        let mut rotel = Self { process: ServerProcess::new("rotel"), command, address };
        rotel.start_again();
        Some(rotel)
    }

    /// Forgets the spans so far.
    pub fn start_again(&mut self) {
        self.process.spawn(&mut self.command);
        self.process.wait_for_port(self.address);
    }

    pub fn kill(&mut self) {
        self.process.stop(Signal::KILL);
    }

    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn log(&self) -> String {
        self.process.log()
    }

    pub fn spans(&self) -> Vec<Span> {
        let (mut spans, mut resource, mut in_span) = (Vec::<Span>::new(), Span::new(), false);
        for line in self.log().lines() {
            if line.starts_with("ResourceSpans #") {
                (resource, in_span) = (Span::new(), false);
            } else if line.starts_with("Span #") {
                spans.push(resource.clone());
                in_span = true;
            } else if let Some((name, value)) = line.split_once(':') {
                // An attribute is printed as `-> name: Type(value)`.
                let (name, value) = match name.trim().strip_prefix("-> ") {
                    Some(name) => (name, value.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'))),
                    None => (name.trim(), Some(value.trim())),
                };
                let fields = spans.last_mut().filter(|_| in_span).unwrap_or(&mut resource);
                fields.insert(name.to_owned(), value.unwrap_or_default().to_owned());
            }
        }
        spans
    }

    /// Waits for at least `count` spans whose `field` is `value`, and returns all of them.
    ///
    /// # Panics
    /// If they do not arrive within a minute.
    #[track_caller]
    pub fn wait_for(&self, field: &str, value: &str, count: usize) -> Vec<Span> {
        // The log may be read in the middle of a write, so the spans must be the same in two polls.
        let mut previous = Vec::new();
        wait::eventually(Duration::from_secs(60), &format!("{count} spans with {field} {value}"), || {
            let mut spans = self.spans();
            spans.retain(|span| span.get(field).is_some_and(|found| found == value));
            let is_stable = std::mem::replace(&mut previous, spans.clone()) == spans;
            if is_stable && spans.len() >= count { Ok(spans) } else { Err(format!("{spans:?}")) }
        })
    }
}
