//! What an action finds around it in a process container: its files, libraries, variables, streams and system.
//!
//! Each check takes a [`Runtime`]. The default tier runs it on one interpreter, and `slow` on every supported version.

use std::time::Duration;

use protocol::ByteSize;
use serde_json::{Value, json};
use whisp_containers::runtime::{AnswerLimits, InitVerdict};

use crate::{
    suite::{Running, Subject},
    support::{Fixture, binary, text, zip},
};

/// Declares a test for each check, on the kind that `$kind` picks, and `check_all` for the version matrix.
macro_rules! checks {
    ($kind:expr; $($check:ident),* $(,)?) => {
        pub(super) async fn check_all(runtime: &Runtime<'_>) {
            $($check(runtime).await;)*
        }

        mod on_the_host {
            $(#[tokio::test]
            async fn $check() {
                let fixture = crate::support::Fixture::start().await;
                let kind: fn(&crate::support::Fixture) -> &str = $kind;
                super::$check(&super::Runtime::new(&fixture, kind(&fixture))).await;
                fixture.stop().await;
            })*
        }
    };
}

mod libraries;
mod nodejs;
mod python;
mod python_layouts;
mod slow;

const TIMEOUT: Duration = Duration::from_secs(60);

/// One kind on one back end.
struct Runtime<'a> {
    fixture: &'a Fixture,
    kind: &'a str,
}

struct Action {
    code: (String, bool),
    main: &'static str,
    /// Init parameters.
    env: Value,
    memory: ByteSize,
}

/// The result of a run or of a failed `/init`, and the log lines without their times.
#[derive(Debug)]
struct Outcome {
    result: Value,
    logs: Vec<String>,
}

impl Action {
    fn source(code: &str) -> Self {
        Self { code: text(code), main: "main", env: json!({}), memory: ByteSize::mib(256) }
    }

    fn zipped(files: &[(&str, &str)]) -> Self {
        let files: Vec<_> = files.iter().map(|(name, content)| (*name, content.as_bytes())).collect();
        Self { code: binary(zip(&files)), ..Self::source("") }
    }

    fn main(self, main: &'static str) -> Self {
        Self { main, ..self }
    }

    fn env(self, env: Value) -> Self {
        Self { env, ..self }
    }
}

impl Outcome {
    fn error(&self) -> String {
        self.result["error"].to_string()
    }

    fn has_logged(&self, text: &str) -> bool {
        self.logs.iter().any(|line| line.contains(text))
    }
}

impl<'a> Runtime<'a> {
    fn new(fixture: &'a Fixture, kind: &'a str) -> Self {
        Self { fixture, kind }
    }

    async fn container(&self, memory: ByteSize) -> Running {
        let subject = Subject {
            backend: &self.fixture.backend,
            kind: self.kind,
            image: None,
            memory,
            code: &|_| None,
            limits_memory: true,
            exited: "",
            exited_in_init: "",
        };
        Running::start(&subject).await
    }

    /// Initializes a new container with `action`.
    async fn start(&self, action: &Action) -> Result<Running, Outcome> {
        let mut running = self.container(action.memory).await;
        let Action { code: (code, binary), main, env, .. } = action;
        match running.init_value(json!({"main": main, "code": code, "binary": binary, "env": env}), TIMEOUT).await {
            InitVerdict::Initialized => Ok(running),
            InitVerdict::Failed { response, .. } => {
                let result = response.result.expect("a result").read().expect("JSON");
                let logs = running.failed_logs().await;
                running.destroy().await;
                Err(Outcome { result, logs })
            }
            InitVerdict::Reschedule => panic!("{}: rescheduled", self.kind),
        }
    }

    async fn invoke(&self, action: &Action) -> Outcome {
        self.invoke_within(action, TIMEOUT).await
    }

    async fn invoke_within(&self, action: &Action, timeout: Duration) -> Outcome {
        let mut running = match self.start(action).await {
            Ok(running) => running,
            Err(failure) => return failure,
        };
        let outcome = run(&mut running, timeout).await;
        running.destroy().await;
        outcome
    }

    /// Asserts that `action` returns `expected`.
    async fn expect(&self, action: Action, expected: Value) -> Outcome {
        let outcome = self.invoke(&action).await;
        let source = if action.code.1 { "an archive" } else { &action.code.0 };
        assert_eq!(outcome.result, expected, "{} with {}: {source}\n{:#?}", self.kind, action.env, outcome.logs);
        outcome
    }
}

async fn run(running: &mut Running, timeout: Duration) -> Outcome {
    let finished = running.run_with(json!({}), timeout, AnswerLimits::default(), ByteSize::mib(10)).await;
    Outcome { result: finished.result(), logs: finished.lines().into_iter().map(str::to_owned).collect() }
}
