//! Asks the host to install and compile an action's code, and shows the build's output.

pub mod check;
mod flags;
mod imports;
mod printer;
mod stream;

use std::path::Path;

pub use protocol::built::ANNOTATION as BUILT_ANNOTATION;
use serde::Serialize;
pub use whisp_plan::settings::{ANNOTATION as PLAN_ANNOTATION, BUILD_ANNOTATION};
use whisp_plan::{BuildNeed, FileTree, PlanSettings, programs::Programs};
pub use whisp_public_api::bodies::builds::BuildSupport;

pub use self::flags::{BuildFlags, NOTHING_TO_BUILD, programs_in, secrets_in};
use self::printer::{BuildPrinter, Echo};
pub use crate::source::zip_tree;
use crate::{Client, Error, Reply, Route, output};

const NOT_BUILT: &str =
    "the dependencies are not installed now, so they may be missing, or stock libraries of other versions may stand in";

/// The warning, if the host would not install `programs`.
///
/// # Errors
/// If the deployment cannot do without them.
pub fn check_programs(support: &BuildSupport, programs: &Programs) -> Result<Option<String>, String> {
    support.obstacle.as_ref().map_or(Ok(None), |reason| programs.do_without(&output::clean(reason)))
}

/// Why the host would ignore a part of `request`, as a sentence.
pub fn refusal(support: &BuildSupport, request: &BuildRequest) -> Option<String> {
    match &support.obstacle {
        Some(reason) if request.is_required() => Some(output::clean(reason).into_owned()),
        _ => check_programs(support, &request.programs).err(),
    }
}

/// What a `PUT` of an action asks for.
#[derive(Debug, Clone)]
pub struct BuildRequest {
    pub need: BuildNeed,
    /// Whether the host may run the source in an image instead, as OpenWhisk does.
    pub host_decides: bool,
    pub no_cache: bool,
    pub has_secrets: bool,
    pub programs: Programs,
    /// About the code's files. They are shown even if no build reads those.
    pub file_warnings: Vec<String>,
    /// The warnings that the user has seen, which the host's plan repeats.
    pub shown_warnings: Vec<String>,
}

impl BuildRequest {
    pub fn new(need: BuildNeed) -> Self {
        Self {
            need,
            host_decides: false,
            no_cache: false,
            has_secrets: false,
            programs: Programs::default(),
            file_warnings: Vec::new(),
            shown_warnings: Vec::new(),
        }
    }

    /// `code` is the value of `exec.code`, and `path` is where it was read from.
    pub fn for_action(kind: &str, main: Option<&str>, code: &str, path: Option<&Path>) -> Self {
        let archive = zip_tree(code);
        let settings = PlanSettings {
            kind: Some(kind.to_owned()),
            main: main.map(str::to_owned),
            is_single_file: archive.is_none(),
            ..PlanSettings::default()
        };
        let name = path.and_then(Path::file_name).map_or("code".to_owned(), |it| it.to_string_lossy().to_lowercase());
        let tree = archive.unwrap_or_else(|| FileTree::memory([(name, code)]));
        let need = whisp_plan::action_need(&tree, &settings);
        let mut file_warnings = Vec::new();
        let mut programs = Programs::read(&tree, &settings, &mut file_warnings);
        if need == BuildNeed::Nothing {
            let unused = std::mem::take(&mut programs).do_without("The host does not build this kind of code.");
            file_warnings.extend(unused.ok().flatten());
        }
        Self { host_decides: whisp_plan::builds_executable(kind), programs, file_warnings, ..Self::new(need) }
    }

    pub fn builds(&self) -> bool {
        self.need != BuildNeed::Nothing
    }

    /// Whether the code must not be stored without a build. An installation at the first start gets no secrets.
    pub fn is_required(&self) -> bool {
        self.has_secrets || self.need == BuildNeed::Compilation && !self.host_decides
    }

    /// Sends `body` to `route`, that of an action. The build's output goes to stderr. After a build, the reply may lack
    /// `exec.code`.
    ///
    /// # Errors
    /// As [`Client::put`]. The failure of a build that is not required only adds to `warnings`.
    pub fn put(
        &self,
        client: &Client,
        route: &Route,
        body: &impl Serialize,
        warnings: &mut Vec<String>,
    ) -> Result<Reply, Error> {
        let sent = self.send(client, route, body, Echo::Always, warnings)?;
        if !sent.has_failed_installation {
            return sent.reply.success();
        }
        put_unbuilt(client, route, body, &sent.reply.error(), warnings)
    }

    fn send(
        &self,
        client: &Client,
        route: &Route,
        body: &impl Serialize,
        echo: Echo,
        warnings: &mut Vec<String>,
    ) -> Result<Sent, Error> {
        // A node also builds unasked, as for a kind whose interpreter it must download.
        let mut building = route.clone().query("stream", true);
        let mut is_asked = self.builds() && !self.host_decides;
        let mut new_warnings = self.file_warnings.clone();
        if is_asked || self.has_secrets || self.no_cache || !self.programs.is_empty() {
            let support = client.build_support()?;
            if let Some(reason) = refusal(&support, self) {
                return Err(Error::Failed(reason));
            }
            new_warnings.extend(check_programs(&support, &self.programs).map_err(Error::Failed)?);
            if let Some(reason) = support.obstacle.as_deref().filter(|_| is_asked) {
                new_warnings.push(format!("{NOT_BUILT}. {}", output::clean(reason)));
                is_asked = false;
            }
        }
        for (option, is_set) in [("build", is_asked), ("noCache", self.no_cache)] {
            if is_set {
                building = building.query(option, true);
            }
        }
        let (reply, of_host) =
            stream::receive(client, client.start_put(&building, body)?, BuildPrinter::new(client, route, echo))?;
        new_warnings.retain(|warning| !of_host.contains(warning));
        new_warnings.extend(of_host);
        new_warnings.retain(|warning| !self.shown_warnings.contains(warning) && !warnings.contains(warning));
        if reply.is_success() {
            warnings.extend(new_warnings);
        } else {
            // They may explain the failure.
            new_warnings.iter().for_each(output::warning);
        }
        // A container's first start installs no programs.
        let is_optional = !self.is_required() && self.programs.is_empty();
        let has_failed_installation = is_asked && is_optional && matches!(reply.status, 400 | 429 | 503);
        Ok(Sent { reply, has_failed_installation })
    }
}

struct Sent {
    reply: Reply,
    /// Whether the request may have failed only in a build that the code might do without.
    has_failed_installation: bool,
}

/// Stores the code as it is, after its installation has failed for `cause`.
fn put_unbuilt(
    client: &Client,
    route: &Route,
    body: &impl Serialize,
    cause: &Error,
    warnings: &mut Vec<String>,
) -> Result<Reply, Error> {
    // If the request itself is at fault, this one fails too.
    let stored = client.put(route, body)?;
    let name = percent_encoding::percent_decode_str(route.path().rsplit('/').next().unwrap_or_default());
    let name = name.decode_utf8_lossy();
    warnings.push(format!(
        "{name} was stored without its dependencies, which each node will try to install. Where that fails, stock \
         libraries of other versions may stand in. {cause}"
    ));
    Ok(stored)
}

/// Whether the build with this value of [`BUILT_ANNOTATION`] did more than download the interpreter of a script.
pub fn has_output(record: &serde_json::Value) -> bool {
    record["binary"] != false || record["size"] != record["sourceSize"]
}

#[cfg(test)]
mod tests {
    use whisp_plan::BuildNeed::{Compilation, Dependencies, Nothing};

    use super::*;
    use crate::source;

    #[test]
    fn the_need_comes_from_the_archive_or_the_files_name() {
        let need =
            |code: &str, path: &str| BuildRequest::for_action("nodejs:20", None, code, Some(Path::new(path))).need;
        assert_eq!([need("let a: 1", "A.TS"), need("let a", "a.js")], [Compilation, Nothing]);
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("package.json"), r#"{"dependencies": {"ms": "2"}}"#).unwrap();
        assert_eq!(need(&source::load(folder.path()).unwrap().text, "a.ts"), Dependencies);
    }

    #[test]
    fn a_host_is_not_sent_what_it_would_ignore() {
        let without_builds = BuildSupport { obstacle: Some("No.".to_owned()), ..BuildSupport::default() };
        let with_secrets = BuildRequest { has_secrets: true, ..BuildRequest::new(Dependencies) };
        assert_eq!(refusal(&without_builds, &with_secrets).as_deref(), Some("No."));
        assert_eq!(refusal(&without_builds, &BuildRequest::new(Dependencies)), None);
        assert_eq!(refusal(&without_builds, &BuildRequest::for_action("go:default", None, "package main", None)), None);
    }
}
