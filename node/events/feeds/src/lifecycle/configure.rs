//! From the parameters of a CREATE or UPDATE to the feed that is stored.

use protocol::{feed::FeedId, level::FeatureLevel};
use serde_json::Value;

use super::{Call, Failure};
use crate::{
    secrets::{self, Configured, Given},
    source::{Feed, Parameters, Request},
    subscription::{Loaded, Spec},
};

/// Maximum size of a feed's configuration as JSON, in bytes.
const MAX_CONFIG: usize = 1 << 20;

impl Call<'_> {
    /// Validates the parameters, and returns the feed in its stored and its decrypted form.
    pub(super) async fn configure(
        &self,
        id: FeedId,
        parameters: &Parameters,
        current: Option<&Loaded>,
        now_ms: u64,
    ) -> Result<(Spec, Feed), Failure> {
        let references = current.map_or(&[][..], |current| &current.secrets);
        if !references.is_empty() {
            self.require_key()?;
        }
        let given = self.given_secrets(parameters).await?;
        let (trigger, id_text) = (self.trigger.clone(), id.to_string());
        let request = Request {
            action: self.action,
            trigger: &trigger,
            id: &id_text,
            parameters,
            current: current.map(|current| &current.feed.config),
            public_url: &self.context.public_url,
            now_ms,
        };
        let Configured { with_values: config, with_references } =
            secrets::configure(self.source, &request, &given, references)?;
        if self.source.skips_overlaps(&config) {
            let allowed = self.context.groups.require_level(FeatureLevel::V8, "Skipping overlapping runs needs");
            allowed.map_err(|error| Failure::Refused(error.to_string()))?;
        }
        let text = with_references.to_string();
        if text.len() > MAX_CONFIG {
            return Err(Failure::Refused(format!("the feed's parameters exceed {MAX_CONFIG} bytes")));
        }
        // The parser limits nesting, and a configuration may be deeper than the parameters that it was made of.
        if let Err(error) = serde_json::from_str::<Value>(&text) {
            return Err(Failure::Refused(format!("the feed's parameters cannot be stored: {error}")));
        }
        let sealed_config = self.context.key.seal(&id_text, &text);
        let spec = Spec { trigger: trigger.clone(), id, source: self.source.name().to_owned(), sealed_config };
        Ok((spec, Feed { trigger, id: id_text, config }))
    }

    async fn given_secrets(&self, parameters: &Parameters) -> Result<Vec<Given>, Failure> {
        let names = secrets::given_names(self.source.name(), parameters)?;
        if names.is_empty() {
            return Ok(Vec::new());
        }
        self.require_key()?;
        let namespace = self.trigger.path.namespace.clone();
        Ok(self.context.read(move |context| secrets::read(names, |name| context.host.secret(&namespace, name))).await?)
    }

    /// The steps of another namespace's sequence or conductor run in the caller's namespace, and could choose the server
    /// that gets a secret. `authorize` has verified that a key, if there is one, may deploy and so could read it anyway.
    fn require_key(&self) -> Result<(), Failure> {
        if self.parameters.get("authKey").is_some_and(Value::is_string) {
            return Ok(());
        }
        Err(Failure::Refused("A feed that names a secret needs a deployer's key in 'authKey'.".to_owned()))
    }
}
