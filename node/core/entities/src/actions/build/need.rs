//! Whether a `PUT` is built. This looks at the request; what a build does with the files is for the plan to decide.

use protocol::{
    FullyQualifiedName,
    app::{self, NATIVE_IMAGE},
    built::{self, BuildRecord},
    entity::{Entity, ExecBody, Parameters, exec::CodeBody},
};
use whisp_plan::{
    PlanSettings, builds_executable, can_build,
    settings::{self, BUILD_ANNOTATION, NATIVE, build_command},
};

use crate::{CachedSource, Entities, EntityError, Source, actions::PutAction};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BuildScope {
    Project,
    /// The code is a script that runs as it is, and needs programs or a downloaded interpreter.
    InterpreterOnly,
}

/// The settings that only a build can honour.
#[derive(Default)]
struct BuildSettings {
    command: Option<String>,
    secrets: Vec<String>,
    programs: Vec<String>,
}

impl BuildSettings {
    fn of(annotations: &Parameters) -> Result<Self, EntityError> {
        let command = build_command(annotations).map_err(|refusal| EntityError::bad_request(refusal.message))?;
        let sent = PlanSettings::sent(annotations).map_err(|refusal| EntityError::bad_request(refusal.message))?;
        let PlanSettings { build_secrets, programs, .. } = sent.unwrap_or_default();
        Ok(Self { command, secrets: build_secrets, programs })
    }

    fn needs_steps(&self) -> bool {
        self.command.is_some() || !self.secrets.is_empty()
    }

    fn is_empty(&self) -> bool {
        !self.needs_steps() && self.programs.is_empty()
    }

    fn would_change(&self, stored: &Self) -> bool {
        self.command.is_some() && self.command != stored.command
            || !self.secrets.is_empty() && self.secrets != stored.secrets
            || !self.programs.is_empty() && self.programs != stored.programs
    }
}

impl Entities {
    /// Whether `put` must be built: because `asked`, because of the action's kind or its build settings, or because
    /// `put` is a built action that was read back. Every `PUT` from a client must pass here, where it loses its
    /// [`BuildRecord`].
    ///
    /// # Errors
    /// If the request has a build setting that cannot take effect.
    pub async fn needs_build(
        &self,
        name: &FullyQualifiedName,
        put: &mut PutAction,
        asked: bool,
    ) -> Result<Option<BuildScope>, EntityError> {
        let asked = super::lithops::replace_image(self, &name.path.namespace, put).await? || asked;
        let is_copy = put.content.annotations.as_mut().is_some_and(remove_record);
        let given = put.content.annotations.as_ref().map(BuildSettings::of).transpose()?.unwrap_or_default();
        let is_wanted = asked || is_copy || given.needs_steps();
        let has_programs = !given.programs.is_empty() || self.keeps_programs(name, put).await?;
        let scope = match &put.content.exec {
            None if asked || !given.is_empty() && given.would_change(&self.stored_settings(name).await?) => {
                return Err(EntityError::bad_request(
                    "A build needs the action's code. Send the code with this update.",
                ));
            }
            None => return Ok(None),
            Some(ExecBody::Managed { kind, code, .. }) if builds_executable(kind) => {
                self.kind_needs_build(kind, code).await?.then_some(BuildScope::Project)
            }
            Some(ExecBody::Managed { kind, code, .. }) => {
                let is_built = can_build(kind, code.binary)
                    && (is_wanted || code.binary && self.keeps_settings(name, put).await?);
                let needs_download = self.kind_needs_build(kind, code).await? || has_programs && can_build(kind, true);
                interpreted_scope(code, is_built, needs_download)
            }
            Some(ExecBody::Blackbox { image, code: Some(code), .. })
                if (is_wanted || has_programs) && image == NATIVE_IMAGE =>
            {
                (can_build(NATIVE, code.binary) && self.is_app(name, put).await?).then_some(BuildScope::Project)
            }
            Some(_) => None,
        };
        if scope.is_none() && !given.programs.is_empty() {
            return Err(EntityError::bad_request(
                "Programs need a Node.js or Python kind, source that the node compiles, or an app that is no image.",
            ));
        }
        if scope != Some(BuildScope::Project) && given.needs_steps() {
            let setting = match given.command {
                Some(_) => format!("The annotation '{BUILD_ANNOTATION}'"),
                None => "A build secret".to_owned(),
            };
            return Err(EntityError::bad_request(format!(
                "{setting} needs a Node.js kind, an archive of a Python kind, or source that the node compiles."
            )));
        }
        Ok(scope)
    }

    /// Every update with code asks, so a cached entity is read on this thread.
    async fn stored_annotations(&self, name: &FullyQualifiedName) -> Result<Parameters, EntityError> {
        let stored = match CachedSource(&self.0.meta).entity(name) {
            Ok(stored) => stored,
            Err(_) => {
                let name = name.clone();
                self.reading(move |entities| entities.0.meta.entity(&name)).await?
            }
        };
        let Some((_, Entity::Action(action))) = stored else { return Ok(Parameters::default()) };
        Ok(action.annotations)
    }

    /// An invalid setting, which only an old release can have stored, counts as none.
    async fn stored_settings(&self, name: &FullyQualifiedName) -> Result<BuildSettings, EntityError> {
        Ok(BuildSettings::of(&self.stored_annotations(name).await?).unwrap_or_default())
    }

    /// Whether the stored action has build settings that `put` leaves in place.
    async fn keeps_settings(&self, name: &FullyQualifiedName, put: &PutAction) -> Result<bool, EntityError> {
        if !put.overwrite {
            return Ok(false);
        }
        let stored = self.stored_settings(name).await?;
        let keeps_secrets =
            !stored.secrets.is_empty() && keeps(put, settings::ANNOTATION) && !self.is_app(name, put).await?;
        Ok(keeps_secrets || stored.command.is_some() && keeps(put, BUILD_ANNOTATION))
    }

    /// Whether `put` has new code for a function whose programs it leaves in place.
    async fn keeps_programs(&self, name: &FullyQualifiedName, put: &PutAction) -> Result<bool, EntityError> {
        if !put.overwrite || put.content.exec.is_none() || !keeps(put, settings::ANNOTATION) {
            return Ok(false);
        }
        Ok(!self.stored_settings(name).await?.programs.is_empty() && !self.is_app(name, put).await?)
    }

    async fn is_app(&self, name: &FullyQualifiedName, put: &PutAction) -> Result<bool, EntityError> {
        if !keeps(put, app::ANNOTATION) {
            return Ok(sets(put, app::ANNOTATION));
        }
        Ok(self.stored_annotations(name).await?.get(app::ANNOTATION).is_some())
    }
}

fn interpreted_scope(code: &CodeBody, is_built: bool, needs_download: bool) -> Option<BuildScope> {
    if is_built || needs_download && code.binary {
        return Some(BuildScope::Project);
    }
    needs_download.then_some(BuildScope::InterpreterOnly)
}

/// Returns whether the annotations were those of an action whose code a build had changed.
fn remove_record(annotations: &mut Parameters) -> bool {
    let is_unchanged = |record: BuildRecord| !record.binary && record.size == record.source_size;
    let was_built = annotations.get(built::ANNOTATION).is_some_and(|record| !record.read().is_ok_and(is_unchanged));
    annotations.remove(built::ANNOTATION);
    was_built
}

fn sets(put: &PutAction, key: &str) -> bool {
    put.content.annotations.as_ref().is_some_and(|annotations| annotations.get(key).is_some())
}

/// Whether `put` neither sets nor deletes the annotation `key`.
fn keeps(put: &PutAction, key: &str) -> bool {
    !sets(put, key) && !put.settings.del_annotations.iter().any(|deleted| deleted == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_settings_are_frozen() {
        whisp_testkit::frozen::assert_sample::<PlanSettings>("plan-settings");
    }
}
