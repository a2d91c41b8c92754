//! What a build adds to a `PUT` of an action. The built output becomes the action's code, so versions, canaries and
//! backups need nothing more. The output contains the source, which is what clients read back.
//!
//! `build/need.rs` decides whether a request is built, `build/pending.rs` validates it and collects its inputs, and
//! `build/run.rs` builds it, with what the replaced version has to reuse.

mod java_release;
mod lithops;
mod need;
mod pending;
mod run;

use bytes::Bytes;
use protocol::{
    built::BuildRecord,
    entity::{Action, Exec},
};
use whisp_jobs::source_in;

pub use self::{
    need::BuildScope,
    pending::PendingBuild,
    run::{CacheUse, FinishedBuild},
};
use super::ActionWithCode;
use crate::{Entities, EntityError, resolved::ResolvedAction};

/// `action` as it was sent, if its build has turned text into an archive.
pub fn as_text(action: &Action) -> Option<Action> {
    BuildRecord::of(action).filter(|built| !built.binary)?;
    let mut action = action.clone();
    if let Exec::Managed { code, .. } = &mut action.exec {
        code.binary = false;
    }
    Some(action)
}

/// The part of `action`'s stored `code` that the user sent.
pub(super) fn source_of(action: &Action, code: &Bytes) -> Bytes {
    // Before feature level 3, a user could have written the annotation.
    let source = BuildRecord::of(action).and_then(|built| source_in(code, built.source_size));
    code.slice_ref(source.unwrap_or(code))
}

impl Entities {
    /// The code of `action` as the user sent it.
    ///
    /// # Errors
    /// Those of [`Self::code`].
    pub async fn source(&self, action: &ResolvedAction) -> Result<Option<Bytes>, EntityError> {
        let code = self.code(action).await?;
        Ok(code.map(|code| source_of(&action.action, &code)))
    }
}

impl ActionWithCode {
    /// With the source in place of a built action's output.
    #[must_use]
    pub fn as_sent(&self) -> Self {
        let code = self.code.as_ref().map(|code| source_of(&self.action, code));
        Self { action: as_text(&self.action).unwrap_or_else(|| self.action.clone()), code, ..self.clone() }
    }
}
