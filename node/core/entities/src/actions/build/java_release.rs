//! Chooses between the Java that an action's kind names and a newer one.
//!
//! Code for OpenWhisk's `java:8` needs what later releases have removed. But that kind is also the default, so other code
//! has it and needs a newer Java. Only a build tells them apart, so one that fails is repeated with the other release.

use protocol::toolchain::{PinnedToolchain, Tool};
use whisp_containers::backend::process::builds::{BuildError, BuildLog, BuildRequest, PreparedBuild};
use whisp_plan::{first_error, reports_failed_download, version::components};

/// The attempts of one build. Other languages get a single one.
pub(super) struct JavaRelease {
    of_kind: Option<u64>,
    /// That of the current attempt, once it has its toolchains.
    current: Option<u64>,
    has_attempt_left: bool,
    first_failure: Option<Failure>,
}

struct Failure {
    release: Option<u64>,
    error: BuildError,
}

impl JavaRelease {
    /// Sets `request` up for the first attempt. An update that `keeps_kind` starts with the replaced version's release.
    pub fn choose(request: &mut BuildRequest, keeps_kind: bool) -> Self {
        let of_kind = request.kind.strip_prefix("java:").and_then(|release| release.parse().ok());
        let previous = release_of(&request.previous_toolchains).filter(|_| keeps_kind);
        request.settings.is_kind_exact = of_kind.is_some() && previous.or(of_kind) == of_kind;
        Self { of_kind, current: None, has_attempt_left: of_kind.is_some(), first_failure: None }
    }

    /// # Errors
    /// That of the first attempt, if the same compiler would only repeat it.
    pub fn begin(&mut self, prepared: &PreparedBuild) -> Result<(), BuildError> {
        let current = release_of(&prepared.toolchains.pins());
        self.current = current;
        let repeated = self.first_failure.take_if(|first| first.release == current && first.is_from_compiler());
        repeated.map_or(Ok(()), |first| Err(first.error))
    }

    /// Sets `request` up for the second attempt.
    ///
    /// # Errors
    /// That of the build, if no attempt is left.
    pub fn retry(
        &mut self,
        error: BuildError,
        request: &mut BuildRequest,
        log: &mut BuildLog,
    ) -> Result<(), BuildError> {
        if !matches!(error, BuildError::Failed { .. } | BuildError::Toolchain(_)) {
            return Err(error);
        }
        let failure = Failure { release: self.current.take(), error };
        if let Some(first) = self.first_failure.take() {
            return Err(first.followed_by(failure));
        }
        if !std::mem::take(&mut self.has_attempt_left) {
            return Err(failure.error);
        }
        log.forget_last_lines();
        log.progress("Looking for another release of Java");
        self.first_failure = Some(failure);
        request.settings.is_kind_exact = !request.settings.is_kind_exact;
        request.previous_toolchains.retain(|pin| pin.tool != Tool::Java || release_of([pin]) != self.of_kind);
        Ok(())
    }

    /// Says why the `prepared` build has another release than its kind, unless its main class asks for that.
    pub fn warning(&self, prepared: &PreparedBuild) -> Option<String> {
        let (named, used) = self.of_kind.zip(self.current).filter(|(named, used)| named != used)?;
        prepared
            .plan
            .toolchains
            .iter()
            .find(|need| need.tool == Tool::Java && need.range.matches(&named.to_string()))?;
        let cause = match &self.first_failure {
            None => format!("as before; --no-cache tries Java {named}"),
            Some(Failure { error: BuildError::Toolchain(error), .. }) => format!("for lack of Java {named}. {error}"),
            Some(_) => format!("because the build failed with Java {named}"),
        };
        Some(format!("the kind is java:{named}, but the action runs on Java {used}, {cause}"))
    }
}

impl Failure {
    fn is_from_compiler(&self) -> bool {
        matches!(&self.error, BuildError::Failed { output, .. } if first_error(output).is_some())
    }

    /// Either attempt may have found the mistake that the user has to correct.
    fn followed_by(self, second: Self) -> BuildError {
        let (Some(release), BuildError::Failed { cause, output }) = (second.release, &second.error) else {
            return if self.release.is_some() { self.error } else { second.error };
        };
        let cause = match (self.release, self.error) {
            (Some(first_release), BuildError::Failed { cause: first, .. }) if first != *cause => {
                format!("with Java {first_release}: {first}; with Java {release}: {cause}")
            }
            (_, BuildError::Toolchain(lack)) if !reports_failed_download(output) => {
                format!("with Java {release}: {cause}. {lack}")
            }
            _ => cause.clone(),
        };
        BuildError::Failed { cause, output: output.clone() }
    }
}

fn release_of<'a>(pins: impl IntoIterator<Item = &'a PinnedToolchain>) -> Option<u64> {
    let java = pins.into_iter().find(|pin| pin.tool == Tool::Java)?;
    components(&java.version).first().copied()
}
