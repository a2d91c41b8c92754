//! New values of secrets or of a package's parameters, with which apps are tried before the values are stored.

use std::{collections::BTreeMap, sync::Arc};

use protocol::{EntityName, entity::Parameters};
use serde::{Deserialize, Serialize};
use whisp_base::task::boxed;

use super::{ActionSecrets, MAX_SECRETS, SecretName, binding::named_by, check_value};
use crate::{Entities, EntityError, resolved::ResolvedAction};

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ProposedVariables {
    /// Values by name.
    secrets: BTreeMap<String, String>,
    /// The name of a package, and all of its parameters.
    package: Option<(EntityName, Parameters)>,
}

impl ProposedVariables {
    /// # Errors
    /// If `values` could not be stored.
    pub fn new(
        values: BTreeMap<String, String>,
        package: Option<(EntityName, Parameters)>,
    ) -> Result<Self, EntityError> {
        if values.len() > MAX_SECRETS {
            return Err(EntityError::bad_request(format!("A namespace may have {MAX_SECRETS} secrets.")));
        }
        for (name, value) in &values {
            SecretName::new(name).map_err(EntityError::bad_request)?;
            check_value(value)?;
        }
        if package.iter().flat_map(|(_, parameters)| &parameters.0).any(|parameter| parameter.encryption.is_some()) {
            return Err(EntityError::bad_request("Encrypted parameters cannot be tried."));
        }
        Ok(Self { secrets: values, package })
    }

    /// The serving versions of the apps that are in the package, or name a secret whose value would change.
    #[boxed]
    pub async fn affected_apps(
        &self,
        entities: &Entities,
        namespace: EntityName,
    ) -> Result<Vec<Arc<ResolvedAction>>, EntityError> {
        entities.up_to_date().await?;
        let mut changed = self.secrets.clone();
        let read = entities.reading(move |entities| {
            let key = |name: &str| SecretName(name.to_owned()).key(&namespace);
            changed.retain(|name, value| entities.secret_with_value(&key(name), value).is_none());
            Ok((changed, entities.0.meta.app_candidates(&namespace)?))
        });
        let (changed, actions) = read.await?;
        let mut apps = Vec::new();
        for name in actions {
            let Some(app) = entities.serving_app(&name).await? else { continue };
            let has_secret = named_by(&app.action).iter().flatten().any(|secret| changed.contains_key(&secret.0));
            if has_secret || self.inherited_by(&app).is_some() {
                apps.push(app);
            }
        }
        Ok(apps)
    }

    /// `action` with these values in place of the stored ones. It must not share containers with the original.
    ///
    /// # Errors
    /// 400 if it could not run with them.
    #[boxed]
    pub async fn bind(self, entities: &Entities, mut action: ResolvedAction) -> Result<ResolvedAction, EntityError> {
        let bound = entities.reading(move |entities| {
            if let Some(inherited) = self.inherited_by(&action) {
                let ResolvedAction { parameters, places, .. } =
                    ResolvedAction::new(action.action.clone(), action.revision, None, Some(inherited), None);
                (action.parameters, action.places) = (parameters, places);
            }
            let names = named_by(&action.action).map_err(EntityError::bad_request)?;
            let values = entities.read_named(&action.action.path.namespace, names, &self)?;
            action.secrets = Some(Arc::new(ActionSecrets::new(Ok(values.variables))));
            Ok(action)
        });
        bound.await
    }

    /// The proposed parameters of the package of `app`.
    pub fn inherited_by(&self, app: &ResolvedAction) -> Option<&Parameters> {
        let (name, parameters) = self.package.as_ref()?;
        (app.action.path.package.as_ref() == Some(name)).then_some(parameters)
    }

    pub(super) fn get(&self, name: &SecretName) -> Option<&str> {
        self.secrets.get(&name.0).map(String::as_str)
    }
}
