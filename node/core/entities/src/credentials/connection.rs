//! Which parameters of a built-in package are credentials, and whether a caller would send them elsewhere.

use protocol::{
    entity::{Parameter, Parameters},
    json::Members,
};
use serde_json::Value;
use whisp_public_api::packages::{BuiltinPackage, Credential, Destination};

use crate::encryption::Keyring;

/// The parameters with which a built-in package connects to its server.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionParameters(&'static BuiltinPackage);

/// A call that would send a bound credential to another destination than the bound one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "The bound '{credential}' is only for the destination that is bound with it, so this call cannot set \
     '{destination}'. Bind both together, or pass your own '{credential}'."
)]
pub struct CredentialRedirect {
    pub(super) credential: &'static str,
    pub(super) destination: &'static str,
}

impl ConnectionParameters {
    /// Those of the built-in `package`, if it sends credentials to a server.
    pub fn of(package: &str) -> Option<Self> {
        BuiltinPackage::named(package).map(Self).filter(|connection| connection.destinations().next().is_some())
    }

    /// Secrets come first, because a refusal names the first credential.
    pub(super) fn credentials(self) -> impl Iterator<Item = &'static str> {
        let secrets = self.0.names(|parameter| parameter.credential == Some(Credential::Secret));
        secrets.chain(self.0.names(|parameter| parameter.credential.is_some_and(|it| it != Credential::Secret)))
    }

    /// The parameters that decide where the credentials go.
    pub(super) fn destinations(self) -> impl Iterator<Item = &'static str> {
        self.0.names(|parameter| parameter.destination.is_some())
    }

    fn is_scope(self, name: &str) -> bool {
        self.0.names(|parameter| parameter.destination == Some(Destination::Scope)).any(|scope| scope == name)
    }

    /// The credentials in `bound` that a call with the arguments `given` relies on.
    pub(super) fn inherited<'a>(
        self,
        bound: &'a Parameters,
        given: &Members<'_>,
    ) -> Vec<(&'static str, &'a Parameter)> {
        let omitted = self.credentials().filter(|name| given.get(name).is_none());
        omitted.filter_map(|name| Some((name, argument(bound, name)?))).collect()
    }

    /// Checks that a call with the arguments `given` keeps the `bound` destination, or needs no bound credential.
    pub(super) fn check(
        self,
        bound: &Parameters,
        given: &Members<'_>,
        keyring: &Keyring,
    ) -> Result<(), CredentialRedirect> {
        match self.inherited(bound, given).first() {
            Some(&(credential, _)) => self.check_destination(credential, bound, given, keyring),
            None => Ok(()),
        }
    }

    /// Checks that `given` keeps the destination that is `bound` with `credential`. A value that cannot be read or
    /// decrypted counts as different.
    pub(super) fn check_destination(
        self,
        credential: &'static str,
        bound: &Parameters,
        given: &Members<'_>,
        keyring: &Keyring,
    ) -> Result<(), CredentialRedirect> {
        for destination in self.destinations() {
            let Some(value) = given.get(destination) else { continue };
            let expected = match argument(bound, destination) {
                Some(parameter) => keyring.unlock(parameter).ok().and_then(|value| normalized(value.as_str())),
                None => Some(Value::Null),
            };
            if expected == Some(Value::Null) && self.is_scope(destination) {
                continue;
            }
            if expected.is_none() || normalized(value.get()) != expected {
                return Err(CredentialRedirect { credential, destination });
            }
        }
        Ok(())
    }
}

/// The parameter `name`, if it has a value that reaches the action as an argument.
pub(super) fn argument<'a>(parameters: &'a Parameters, name: &str) -> Option<&'a Parameter> {
    let parameter = parameters.0.iter().find(|parameter| parameter.key == name)?;
    let is_blank = matches!(parameter.value.as_str(), "null" | r#""""#);
    (!parameter.init && !is_blank).then_some(parameter)
}

/// A value as the packages read it: `""` is null, and `5984` is `"5984"`.
fn normalized(json: &str) -> Option<Value> {
    Some(match serde_json::from_str(json).ok()? {
        Value::String(text) if text.is_empty() => Value::Null,
        scalar @ (Value::Number(_) | Value::Bool(_)) => scalar.to_string().into(),
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The parameter for which the call is refused. The answer must not depend on encryption.
    fn refused(package: &str, bound: &Value, given: &str) -> Option<&'static str> {
        let keys = [("aes-128".to_owned(), "BwcHBwcHBwcHBwcHBwcHBw==".to_owned())].into();
        let keyring = Keyring::new(Some("aes-128"), &keys).unwrap();
        let mut plain = Parameters::default();
        bound.as_object().unwrap().iter().for_each(|(key, value)| plain.set(key.clone(), value.clone()));
        let (connection, given) = (ConnectionParameters::of(package).unwrap(), Members::parse(given).unwrap());
        let outcome = connection.check(&plain, &given, &keyring);
        assert_eq!(connection.check(&keyring.lock(plain), &given, &keyring), outcome);
        outcome.err().map(|redirect| redirect.destination)
    }

    #[test]
    fn a_caller_may_repeat_the_destination_or_bring_its_own_credentials() {
        let bound = json!({"host": "db", "port": 5984, "username": "u", "password": "p", "dbname": "d"});
        for (given, expected) in [
            (r#"{"dbname": "other"}"#, None),
            (r#"{"host": "db", "port": "5984", "url": null, "protocol": ""}"#, None),
            (r#"{"host": "other", "password": "own"}"#, None),
            (r#"{"url": "http://other", "password": ""}"#, None),
            (r#"{"port": 1}"#, Some("port")),
            (r#"{"port": null}"#, Some("port")),
            (r#"{"port": 1e999}"#, Some("port")),
            (r#"{"protocol": "http"}"#, Some("protocol")),
            (r#"{"url": "http://other"}"#, Some("url")),
            (r#"{"host": "other", "iamApiKey": ""}"#, Some("host")),
            (r#"{"host": "db", "h\u006fst": "other"}"#, Some("host")),
        ] {
            assert_eq!(refused("cloudant", &bound, given), expected, "{given}");
        }
        assert_eq!(refused("cloudant", &json!({"host": "db", "password": null}), r#"{"host": "other"}"#), None);
        assert_eq!(refused("slack", &json!({"url": "http://hook"}), r#"{"url": "http://other"}"#), None);
    }

    #[test]
    fn the_caller_chooses_an_unbound_bucket_but_no_unbound_server() {
        let mut bound = json!({"accessKeyId": "a", "secretAccessKey": "s"});
        assert_eq!(refused("s3", &bound, r#"{"bucket": "other"}"#), None);
        assert_eq!(refused("s3", &bound, r#"{"endpoint": "http://other"}"#), Some("endpoint"));
        bound["bucket"] = "photos".into();
        assert_eq!(refused("s3", &bound, r#"{"bucket": "photos"}"#), None);
        assert_eq!(refused("s3", &bound, r#"{"bucket": "other"}"#), Some("bucket"));
    }
}
