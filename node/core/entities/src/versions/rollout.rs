//! Ends the rollout of an app's version, which has been probed.

use protocol::{FullyQualifiedName, Revision, entity::history::Canary};

use super::Weight;
use crate::{DiskUse, Entities, EntityError, rollouts::machine::RolloutState};

/// What happens to the canary of a probed version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Promote,
    Shift(Weight),
    Abort { cause: String, output: Vec<String> },
}

impl Entities {
    /// Applies `verdict` to the canary of `name`, provided that its candidate is still `probed`. Without a canary,
    /// the version serves already and stays.
    ///
    /// # Errors
    /// 409 if another version has replaced it.
    pub async fn end_rollout(
        &self,
        name: FullyQualifiedName,
        probed: Revision,
        verdict: Verdict,
    ) -> Result<(), EntityError> {
        self.write_versions(name, DiskUse::Shrinks, move |entities, mut versions| {
            versions.check_current(probed)?;
            match (versions.edit.history.canary, verdict.clone()) {
                (Some(_), Verdict::Abort { cause, output }) => {
                    return Ok(((), entities.plan_abort(versions, RolloutState::failed(cause, output), true)?.1));
                }
                (Some(_), Verdict::Promote) => versions.edit.end_canary(),
                (Some(canary), Verdict::Shift(weight)) => {
                    versions.edit.history.canary = Some(Canary { weight: weight.percent(), ..canary });
                }
                (None, Verdict::Shift(_)) => {
                    return Err(EntityError::conflict("The app has no canary, so this version gets all requests."));
                }
                (None, Verdict::Promote | Verdict::Abort { .. }) => {}
            }
            Ok(((), versions.into_txn()))
        })
        .await
    }
}
