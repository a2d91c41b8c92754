//! Prints the output of a build on stderr.

use serde::Deserialize;

use crate::output::BuildOutput;
use crate::{Client, Reply, Route, output, platform};

/// The commands that run a script of the node have this in their line.
const OWN_COMMAND: &str = "$WHISP_LAUNCHERS/";

/// When the output is printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Echo {
    Always,
    /// A check has shown the same build.
    OnFailure,
}

#[derive(Deserialize)]
struct BuildFailure {
    output: Vec<String>,
}

pub(super) struct BuildPrinter {
    detail: BuildOutput,
    echo: Echo,
    /// The name of what is built, until its line has been printed.
    unannounced: Option<String>,
    has_printed: bool,
}

impl BuildPrinter {
    /// `route` is `namespaces/NAMESPACE/COLLECTION/[PACKAGE/]NAME`.
    pub fn new(client: &Client, route: &Route, echo: Echo) -> Self {
        let name = route.path().trim_start_matches('/').splitn(4, '/').nth(3).unwrap_or_default().to_owned();
        let name = percent_encoding::percent_decode_str(&name).decode_utf8_lossy().into_owned();
        let unannounced = Some(name).filter(|_| echo == Echo::Always && !platform::is_wsk());
        Self { detail: client.build_output(), echo, unannounced, has_printed: false }
    }

    /// Handles a line of a running build.
    pub fn line(&mut self, line: &str) {
        if let Some(name) = self.unannounced.take() {
            output::stderr_line(&format!("building {}", output::clean(&name)));
        }
        if self.echo == Echo::Always && self.detail != BuildOutput::Summary {
            self.has_printed = true;
            self.show(line);
        }
    }

    /// Prints the output of a build that has failed, unless that has happened already.
    pub fn finish(&self, reply: &Reply) {
        if !reply.is_success() && !self.has_printed {
            reply.json::<BuildFailure>().iter().flat_map(|failure| &failure.output).for_each(|line| self.show(line));
        }
    }

    fn show(&self, line: &str) {
        let is_hidden = match self.detail {
            BuildOutput::Summary => line.starts_with("$ "),
            BuildOutput::Steps => line.starts_with("$ ") && line.contains(OWN_COMMAND),
            BuildOutput::All => false,
        };
        if !is_hidden {
            output::stderr_line(&format!("  {}", output::stderr_log_text(line)));
        }
    }
}
