//! Has the host build and initialize a function before it is stored.

use serde::Serialize;
use whisp_plan::BuildNeed;
use whisp_public_api::bodies::builds::{LoadFailure, LoadOutcome};

use super::{BuildRequest, imports, printer::Echo, put_unbuilt, zip_tree};
use crate::{
    Client, Error, Name, Reply, Route, host_messages,
    launcher_output::{has_stand_in, is_runtime_frame, is_source_error, without_error_prefix},
    output,
};

const SHOWN_LINES: usize = 30;
const NEEDS_PACKAGES: &str = "the code needs packages that cannot be installed";

/// What the developer of a function that has loaded should know, as sentences.
pub fn warnings(outcome: &LoadOutcome) -> Vec<String> {
    let LoadOutcome::Loaded { output } = outcome else { return Vec::new() };
    output
        .iter()
        .filter_map(|line| host_messages::fork_warning(line))
        .map(|line| output::clean(line).to_string())
        .collect()
}

fn outcome_of(reply: Reply) -> Result<LoadOutcome, Error> {
    match reply.status {
        // A proxy may forbid the route, or give up. If the request itself is at fault, its `PUT` fails too.
        403..=405 | 502..=504 => Ok(LoadOutcome::Skipped { reason: reply.error().to_string() }),
        // The queue of builds is full.
        429 => Ok(LoadOutcome::Busy),
        _ => reply.success()?.json(),
    }
}

/// The reason and the last output, indented and without control characters.
pub fn failure_lines(failure: &LoadFailure) -> Vec<String> {
    let is_repeated = |line: &str| failure.reason.contains(without_error_prefix(line));
    let output: Vec<&str> = failure
        .output
        .iter()
        .map(String::as_str)
        .filter(|line| !is_repeated(line) && !is_runtime_frame(line))
        .collect();
    let lines = failure.reason.lines().chain(output[output.len().saturating_sub(SHOWN_LINES)..].iter().copied());
    lines.map(|line| format!("  {}", output::clean(line))).collect()
}

/// The reason on one line.
pub fn failure_summary(failure: &LoadFailure) -> String {
    failure.reason.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Whether the code itself is known to be wrong, whatever its inputs and the services that it uses.
pub fn is_in_source(failure: &LoadFailure) -> bool {
    failure.output.iter().chain([&failure.reason]).any(|line| is_source_error(line))
}

/// What a check means for the `PUT` that follows it.
#[derive(Debug, Default)]
pub enum Preparation {
    /// No check has built the code.
    #[default]
    None,
    /// The host has the output, if there was anything to build. These are the build's warnings.
    Built(Vec<String>),
    /// The installation failed with this error, and the code does without it.
    Unbuilt(Error),
}

/// A `PUT` of a function.
pub struct FunctionUpdate<'a, B> {
    pub client: &'a Client,
    pub name: &'a Name,
    pub body: &'a B,
    /// The body's `exec.code`.
    pub code: Option<&'a str>,
    pub build: &'a BuildRequest,
    /// Whether a check waits for room on a busy node.
    pub waits: bool,
}

impl<B: Serialize> FunctionUpdate<'_, B> {
    /// Builds and initializes the function on a host with [`checks`](super::BuildSupport::checks).
    ///
    /// # Errors
    /// If the host refuses the body, or a build fails that the code needs.
    pub fn check(&self) -> Result<(LoadOutcome, Preparation), Error> {
        let mut warnings = Vec::new();
        let sent = self.build.send(self.client, &self.check_route(), self.body, Echo::Always, &mut warnings)?;
        if sent.has_failed_installation && sent.reply.status == 400 {
            return Ok((self.check_unbuilt(&sent.reply)?, Preparation::Unbuilt(sent.reply.error())));
        }
        let preparation = if sent.reply.is_success() { Preparation::Built(warnings) } else { Preparation::None };
        Ok((outcome_of(sent.reply)?, preparation))
    }

    /// Like [`BuildRequest::put`], but fails if the code needs packages that cannot be installed.
    pub fn store(&self, route: &Route, preparation: &Preparation, warnings: &mut Vec<String>) -> Result<Reply, Error> {
        let Self { client, body, build, .. } = *self;
        let sent = match preparation {
            Preparation::None => build.send(client, route, body, Echo::Always, warnings)?,
            Preparation::Built(of_check) => {
                warnings.extend_from_slice(of_check);
                build.send(client, &route.clone().query("checked", true), body, Echo::OnFailure, warnings)?
            }
            Preparation::Unbuilt(cause) => return put_unbuilt(client, route, body, cause, warnings),
        };
        if !sent.has_failed_installation {
            return sent.reply.success();
        }
        if client.build_support()?.checks {
            self.check_unbuilt(&sent.reply)?;
        }
        put_unbuilt(client, route, body, &sent.reply.error(), warnings)
    }

    /// Finds out whether the code does without the installation whose `failure` this is. A bundle may list packages
    /// that it contains, and the node may have others as stock libraries.
    fn check_unbuilt(&self, failure: &Reply) -> Result<LoadOutcome, Error> {
        let as_it_is = BuildRequest::new(BuildNeed::Nothing);
        let sent = as_it_is.send(self.client, &self.check_route(), self.body, Echo::OnFailure, &mut Vec::new())?;
        let outcome = outcome_of(sent.reply)?;
        let imports = self.code.and_then(zip_tree).map(|tree| imports::of_listed_packages(&tree)).unwrap_or_default();
        let needed = match &outcome {
            LoadOutcome::Failed(load) => {
                failure_lines(load).iter().for_each(|line| output::stderr_line(line));
                return Err(failure.error().context(NEEDS_PACKAGES));
            }
            // The initialization has not reached the imports inside functions.
            LoadOutcome::Loaded { output } if output.iter().any(|line| host_messages::is_failed_installation(line)) => {
                imports.iter().find(|import| import.is_nested && !has_stand_in(output, &import.package))
            }
            LoadOutcome::Busy | LoadOutcome::Skipped { .. } if failure.status == 400 => imports.first(),
            _ => None,
        };
        let Some(imports::Import { file, package, .. }) = needed else { return Ok(outcome) };
        Err(failure.error().context(output::clean(&format!("{NEEDS_PACKAGES} ({file} imports {package})"))))
    }

    fn check_route(&self) -> Route {
        let Name { namespace, package, entity } = self.name;
        let segments = ["namespaces", namespace.as_str(), "checks"].into_iter().chain(package.as_deref());
        Route::new(segments).join(entity).query("wait", self.waits)
    }
}
