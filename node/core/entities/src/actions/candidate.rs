//! Resolves the version that a `PUT` would store, so that a container can load it first. Nothing is written.

use protocol::{FullyQualifiedName, Revision, entity::Parameters};
use whisp_base::task::boxed;

use super::{
    BuildParts, PlannedCode, PutAction,
    build::FinishedBuild,
    put::{self, Planned, PutWithOutput},
};
use crate::{Entities, EntityError, check_action_limits, reach::reach, resolved::ResolvedAction, rollouts::Delivery};

/// Where a version that is not stored will be.
#[derive(Clone)]
pub struct Candidate {
    pub name: FullyQualifiedName,
    /// They replace those of its package, which then need not exist.
    pub package_parameters: Option<Parameters>,
}

impl Candidate {
    /// The action after `put`, with its code, inherited parameters and secrets.
    ///
    /// # Errors
    /// Most of those of [`Entities::put_version`]. Also if the action keeps a limit that its namespace no longer allows.
    #[boxed]
    pub async fn resolve(&self, entities: &Entities, put: &PutAction) -> Result<ResolvedAction, EntityError> {
        self.clone().resolve_parts(entities, put.clone(), BuildParts::default()).await
    }

    /// [`Self::resolve`] for the output of `build`.
    #[boxed]
    pub async fn resolve_built(
        &self,
        entities: &Entities,
        build: &FinishedBuild,
    ) -> Result<ResolvedAction, EntityError> {
        let (put, parts) = build.to_put();
        self.clone().resolve_parts(entities, put, parts).await
    }

    async fn resolve_parts(
        self,
        entities: &Entities,
        put: PutAction,
        parts: BuildParts,
    ) -> Result<ResolvedAction, EntityError> {
        let limits = entities.limits(&self.name.path.namespace).await?;
        put::check_content(&put, &limits, &entities.0.limits)?;
        let replaced = entities.replaced(&self.name).await?;
        let resolve = move |entities: &Entities| {
            let inherited = self.inherited(entities)?;
            let put = PutWithOutput { put, output: parts.code };
            let Planned { action, code, .. } =
                entities.plan_put(self.name, put, replaced, &Delivery::Direct, None, &limits)?;
            check_action_limits(&action, &limits).map_err(|cause| {
                EntityError::bad_request(format!("The action cannot run with its own limits: {cause}"))
            })?;
            entities.check_named_secrets(&action)?;
            let code = match code {
                PlannedCode::Inline(code) | PlannedCode::New(_, code) => Some(code),
                PlannedCode::None | PlannedCode::Stored(_) => None,
            };
            let mut resolved = ResolvedAction::new(action, Revision::default(), code, inherited.as_ref(), None);
            resolved.unstored_layer = parts.layer;
            resolved.bind_state(None);
            entities.bind_secrets(&mut resolved, &mut Vec::new())?;
            Ok(resolved)
        };
        entities.reading(resolve).await
    }

    /// The parameters of its package. Blocks on the store.
    pub(super) fn inherited(&self, entities: &Entities) -> Result<Option<Parameters>, EntityError> {
        let Some(package) = self.name.package() else { return Ok(None) };
        if self.package_parameters.is_some() {
            return Ok(self.package_parameters.clone());
        }
        let reached = reach(&entities.0.meta, &package.path.namespace, &package);
        Ok(Some(reached.map_err(|error| error.for_action(&package))?.package.parameters))
    }
}
