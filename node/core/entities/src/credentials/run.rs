//! Gives a built-in action the bound credentials that merging has left out, with the values of the secrets that they name.

use std::{borrow::Cow, ops::ControlFlow};

use protocol::{
    EntityName, RawJson,
    entity::{Collection, Entity, Parameters},
    json::{Members, ObjectWriter},
};

use super::{ConnectionParameters, connection::argument, named_secret};
use crate::{Entities, EntityError, Source, resolved::ResolvedAction, secrets::SecretName};

impl Entities {
    /// The merged `arguments` with all credentials that are bound to `action`. Call it only to run the action, and never
    /// store the result.
    ///
    /// # Errors
    /// If the arguments redirect a credential, or one cannot be read.
    pub async fn with_credentials<'a>(
        &self,
        action: &ResolvedAction,
        arguments: &'a str,
    ) -> Result<Cow<'a, str>, EntityError> {
        match action.connection() {
            // The box keeps this out of the future of every other action's run.
            Some(connection) => Box::pin(self.add_credentials(action, connection, arguments)).await,
            None => Ok(Cow::Borrowed(arguments)),
        }
    }

    async fn add_credentials<'a>(
        &self,
        action: &ResolvedAction,
        connection: ConnectionParameters,
        arguments: &'a str,
    ) -> Result<Cow<'a, str>, EntityError> {
        // An array replaces all parameters.
        let Ok(given) = Members::parse(arguments) else { return Ok(Cow::Borrowed(arguments)) };
        let (keyring, bound) = (&self.0.keyring, &action.parameters);
        let credentials = connection.inherited(bound, &given);
        if credentials.is_empty() {
            return Ok(Cow::Borrowed(arguments));
        }

        let mut all = ObjectWriter::new(String::with_capacity(arguments.len() + 256));
        for &(name, parameter) in &credentials {
            let mut value = keyring.unlock(parameter).map_err(refusal)?;
            if let Some(secret) = action.secret_in(&value) {
                value = self.bound_secret(action, &secret).await?;
            }
            all.raw(name, value.as_str());
        }
        // Work that was merged before an update of the binding lacks the parts of the destination that are new.
        for name in connection.destinations() {
            if given.get(name).is_none()
                && connection.credentials().all(|credential| credential != name)
                && let Some(parameter) = argument(bound, name)
            {
                all.raw(name, keyring.unlock(parameter).map_err(refusal)?.as_str());
            }
        }
        all.members_of(arguments);
        let all = all.finish();

        connection.check(bound, &given, keyring).map_err(refusal)?;
        if let Some(&(credential, _)) =
            credentials.iter().find(|(_, parameter)| action.is_hidden_from_binding(parameter))
        {
            let provided = self.provider_parameters(action).await?;
            let effective = Members::parse(&all).map_err(refusal)?;
            connection.check_destination(credential, &provided, &effective, keyring).map_err(refusal)?;
        }
        Ok(Cow::Owned(all))
    }

    /// The value of the secret `name` in the namespace of the binding through which `action` is invoked.
    async fn bound_secret(&self, action: &ResolvedAction, name: &str) -> Result<RawJson, EntityError> {
        let binding = action.binding.as_ref().ok_or_else(|| refusal("Only a binding or a feed can name a secret."))?;
        let namespace = binding.path.namespace.clone();
        let secret = SecretName::new(name).map_err(refusal)?;
        match self.reading(move |entities| entities.secret_value(&namespace, &secret)).await? {
            None => Err(refusal(format!("The namespace has no secret {name}. Create it with `whisp secret set`."))),
            // The packages take an empty credential for none.
            Some((_, value)) if value.is_empty() => Err(refusal(format!("The secret {name} is empty."))),
            Some((_, value)) => Ok(RawJson::string(&value)),
        }
    }

    /// The parameters that `action` has without its binding.
    async fn provider_parameters(&self, action: &ResolvedAction) -> Result<Parameters, EntityError> {
        let name = action.action.fqn().package().ok_or_else(EntityError::missing)?;
        match self.reading(move |entities| entities.0.meta.entity(&name)).await? {
            Some((_, Entity::Package(package))) => Ok(package.parameters.overlaid_by(&action.action.parameters)),
            _ => Err(EntityError::missing()),
        }
    }

    /// Describes the bindings of `namespace` with a credential that names `secret`. Blocks on the store.
    pub(crate) fn bindings_naming(&self, namespace: &EntityName, secret: &str) -> Result<Vec<String>, EntityError> {
        let mut names = Vec::new();
        self.0.meta.visit_names(namespace, Collection::Packages, None, &mut |name| {
            names.push(name);
            ControlFlow::Continue(())
        })?;
        let mut users = Vec::new();
        for name in names {
            let Some((_, Entity::Package(package))) = self.0.meta.entity(&name)? else { continue };
            let connection =
                package.binding.as_ref().and_then(|binding| ConnectionParameters::of(binding.name.as_str()));
            let credentials = connection.iter().flat_map(|connection| connection.credentials());
            let mut values =
                credentials.filter_map(|key| self.0.keyring.unlock(argument(&package.parameters, key)?).ok());
            if values.any(|value| named_secret(&value).as_deref() == Some(secret)) {
                users.push(format!("the binding {}", package.name));
            }
        }
        Ok(users)
    }
}

fn refusal(cause: impl ToString) -> EntityError {
    EntityError::bad_request(cause.to_string())
}
