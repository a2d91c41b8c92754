//! Builds an action's arguments by merging the payload over the stored parameters, by key, on the JSON text.

use std::{borrow::Cow, collections::HashSet};

use protocol::{
    RawJson,
    entity::Parameter,
    json::{Members, ObjectError, ObjectWriter, compact},
    messages,
};

use super::{
    encryption::{Keyring, UnlockError},
    resolved::{ActionType, ResolvedAction},
};

/// The arguments of one invocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arguments {
    /// A JSON object, for `/run`.
    pub run: RawJson,
    /// The payload's overrides for the `/init` environment, as name and value. Stored values are added at run time.
    pub init_env: Vec<(String, String)>,
}

/// Why a payload is invalid for an action.
#[derive(Debug, thiserror::Error)]
pub enum ArgumentsError {
    #[error(transparent)]
    Malformed(#[from] ObjectError),
    #[error("{}", messages::FINAL_PARAMETERS)]
    Final,
}

impl ResolvedAction {
    /// Merges `payload`, the body of the invocation, over the action's parameters. Values are copied, never parsed.
    ///
    /// Parameters marked `init` go to the environment and never to the run; a payload member of that name replaces the
    /// value and goes there too. Those that it does not replace are left out, as are encrypted ones: see
    /// [`ResolvedAction::run_env`] and [`ResolvedAction::run_arguments`].
    ///
    /// A built-in action's bound credentials are left out too if they name a secret, or if the payload may send them to
    /// another destination.
    ///
    /// A sequence or conductor gets the bare payload, because each of its steps merges its own parameters.
    ///
    /// # Errors
    /// [`ArgumentsError`]
    ///
    /// Source: apache/openwhisk `PrimitiveActions.scala`, `Actions.scala` (`isConfigurable`).
    pub fn arguments(&self, payload: &str) -> Result<Arguments, ArgumentsError> {
        let members = Members::parse(payload)?;
        if members.iter().any(|(key, _)| self.is_final_parameter(key)) {
            return Err(ArgumentsError::Final);
        }
        Ok(self.for_invocation(payload, &members))
    }

    /// Whether the annotation `final` keeps callers from overriding `name`.
    pub fn is_final_parameter(&self, name: &str) -> bool {
        self.is_final && self.parameter(name).is_some_and(|parameter| !parameter.value.is_null())
    }

    /// Whether input from outside must not have `name`: that of a variable or, `with_parameters` or credentials, of any
    /// parameter that has a value.
    pub fn reserves(&self, name: &str, with_parameters: bool) -> bool {
        let with_parameters = with_parameters || self.has_credentials();
        self.parameter(name).is_some_and(|parameter| parameter.init || with_parameters && !parameter.value.is_null())
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&Parameter> {
        self.places.get(name).map(|place| &self.parameters.0[*place])
    }

    /// Whether [`Self::arguments`] would return every valid payload unchanged.
    pub fn takes_payload_as_is(&self) -> bool {
        self.parameters.0.is_empty()
    }

    /// Like [`Self::arguments`], but `payload` may override final parameters.
    pub fn arguments_unchecked(&self, payload: &str) -> Result<Arguments, ArgumentsError> {
        Ok(self.for_invocation(payload, &Members::parse(payload)?))
    }

    /// The arguments for one step of a sequence or composition. An array replaces all parameters. As in OpenWhisk,
    /// `input` may override final parameters. The flow checks what came from outside.
    pub fn step_arguments(&self, input: &RawJson) -> Result<Arguments, ArgumentsError> {
        if input.as_str().trim_start().starts_with('[') {
            return Ok(Arguments { run: input.clone(), init_env: Vec::new() });
        }
        Ok(self.merge(input.as_str(), &Members::parse(input.as_str())?))
    }

    fn for_invocation(&self, payload: &str, members: &Members<'_>) -> Arguments {
        match self.action_type {
            ActionType::Primitive => self.merge(payload, members),
            ActionType::Sequence | ActionType::Conductor => {
                Arguments { run: members.to_json(payload), init_env: Vec::new() }
            }
        }
    }

    /// `members` are those of `payload`.
    fn merge(&self, payload: &str, members: &Members<'_>) -> Arguments {
        let parameters = &self.parameters.0;
        if parameters.is_empty() {
            return Arguments { run: members.to_json(payload), init_env: Vec::new() };
        }

        // The payload's values by index in `parameters`. The last duplicate key wins.
        let mut given: Vec<Option<&str>> = vec![None; parameters.len()];
        let mut is_rewritten = false;
        for (key, value) in members.iter() {
            if let Some(place) = self.places.get(key) {
                given[*place] = Some(value.get());
                is_rewritten = true;
            }
        }

        let mut run = ObjectWriter::new(String::with_capacity(payload.len() + 256));
        let mut init_env = Vec::new();
        let deferred = self.deferred_credentials(members);
        for (parameter, given) in parameters.iter().zip(&given) {
            match given {
                None if parameter.init || parameter.encryption.is_some() => {}
                None if deferred.contains(&&*parameter.key) => {}
                Some(value) if parameter.init => {
                    init_env.push((parameter.key.to_string(), environment_text(value)));
                }
                None => self.write_parameter(&mut run, &parameter.key, parameter.value.as_str()),
                Some(_) => {}
            }
        }
        if is_rewritten {
            let is_init = |key: &str| self.places.get(key).is_some_and(|place| parameters[*place].init);
            for (key, value) in members.iter().filter(|(key, _)| !is_init(key)) {
                self.write_own(&mut run, key, value.get());
            }
        } else {
            run.members_of(payload);
        }
        Arguments { run: run.into_json(), init_env }
    }

    /// Adds the decrypted parameters that the payload did not override to `arguments` from
    /// [`ResolvedAction::arguments`]. Call it only to run the action, and never store the result.
    ///
    /// # Errors
    /// [`UnlockError`]
    pub fn run_arguments<'a>(&self, keyring: &Keyring, arguments: &'a str) -> Result<Cow<'a, str>, UnlockError> {
        if !self.has_locked {
            return Ok(Cow::Borrowed(arguments));
        }
        // A non-object, such as an array returned by a sequence step, replaces all arguments.
        let Ok(members) = Members::parse(arguments) else { return Ok(Cow::Borrowed(arguments)) };
        let mut all = ObjectWriter::new(String::with_capacity(arguments.len() + 256));
        let given: HashSet<&str> = members.iter().map(|(key, _)| key).collect();
        for parameter in self.locked().filter(|parameter| !parameter.init && !given.contains(&*parameter.key)) {
            all.raw(&parameter.key, keyring.unlock(parameter)?.as_str());
        }
        all.members_of(arguments);
        Ok(Cow::Owned(all.finish()))
    }

    /// Adds the init parameters that the payload did not override to `env` from [`ResolvedAction::arguments`]. They
    /// come from this revision, not the one current at acceptance, because later activations reuse the container.
    ///
    /// # Errors
    /// [`UnlockError`]
    pub fn run_env(&self, keyring: &Keyring, env: &[(String, String)]) -> Result<Vec<(String, String)>, UnlockError> {
        let mut all = env.to_vec();
        let given: HashSet<&str> = env.iter().map(|(name, _)| name.as_str()).collect();
        let stored = self.parameters.0.iter().filter(|parameter| parameter.init);
        for parameter in stored.filter(|parameter| !given.contains(&*parameter.key)) {
            all.push((parameter.key.to_string(), environment_text(keyring.unlock(parameter)?.as_str())));
        }
        Ok(all)
    }

    fn locked(&self) -> impl Iterator<Item = &Parameter> {
        let parameters = self.has_locked.then_some(&self.parameters.0);
        parameters.into_iter().flatten().filter(|parameter| parameter.encryption.is_some())
    }
}

/// The payload of a rule's action: the trigger's `parameters`, then `__ow_headers`, then the fire's `payload`.
pub fn rule_payload(parameters: &RawJson, headers: &RawJson, payload: &RawJson) -> Result<RawJson, ObjectError> {
    overlay(&overlay(parameters, &RawJson::object([("__ow_headers", headers)]))?, payload)
}

/// The members of the objects `base` and `over`. Those of `over` win.
pub fn overlay(base: &RawJson, over: &RawJson) -> Result<RawJson, ObjectError> {
    let (base_members, over_members) = (Members::parse(base.as_str())?, Members::parse(over.as_str())?);
    let overridden: HashSet<&str> = over_members.iter().map(|(key, _)| key).collect();
    let mut all = ObjectWriter::new(String::with_capacity(base.as_str().len() + over.as_str().len()));
    base_members.iter().filter(|(key, _)| !overridden.contains(key)).for_each(|(key, value)| all.raw(key, value.get()));
    all.members_of(over.as_str());
    Ok(all.into_json())
}

/// A value as an environment variable: a string is itself, `null` is empty, anything else its compact JSON.
pub(crate) fn environment_text(json: &str) -> String {
    match json.trim() {
        "null" => String::new(),
        text if text.starts_with('"') => {
            // The text was validated as JSON; if decoding still fails, use it verbatim.
            serde_json::from_str(text).unwrap_or_else(|_| text.to_owned())
        }
        text => compact(text).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use protocol::{
        EntityName, EntityPath, Revision,
        entity::{Action, ActionLimits, Exec, Parameters, SemVer},
    };
    use serde_json::{Value, json};

    use super::*;

    fn resolved(parameters: &str, annotations: &str) -> ResolvedAction {
        let read = |json: &str| Parameters::from_json(serde_json::from_str(json).unwrap()).unwrap();
        let action = Action {
            path: EntityPath::namespace(EntityName::new("guest").unwrap()),
            name: EntityName::new("a").unwrap(),
            version: SemVer::FIRST,
            publish: false,
            exec: Exec::Blackbox { image: "i".into(), main: None, code: None },
            parameters: read(parameters),
            annotations: read(annotations),
            limits: ActionLimits::default(),
            updated_ms: 0,
        };
        ResolvedAction::new(action, Revision(1), None, None, None)
    }

    #[test]
    fn the_payload_lies_over_the_parameters() {
        let action = resolved(r#"[{"key":"a","value":{"deep":1}},{"key":"b","value":null}]"#, "[]");
        assert_eq!(action.arguments("{}").unwrap().run.as_str(), r#"{"a":{"deep":1},"b":null}"#);
        assert_eq!(action.arguments(r#"{ "a":[ 2 ]}"#).unwrap().run.as_str(), r#"{"b":null,"a": [ 2 ]}"#);
        let untouched = r#"{ "x" : 1.0 }"#;
        assert_eq!(resolved("[]", "[]").arguments(untouched).unwrap().run.as_str(), untouched);
    }

    #[test]
    fn init_parameters_never_reach_the_run() {
        let action = resolved(
            r#"[{"key":"s","value":"t\"x","init":true},{"key":"n","value":null,"init":true},
                {"key":"o","value":{"a": [1]},"init":true},{"key":"i","value":7,"init":true},{"key":"r","value":1}]"#,
            "[]",
        );
        let env = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
        };
        let plain = action.arguments(r#"{"x":1}"#).unwrap();
        assert_eq!(plain.run.as_str(), r#"{"r":1,"x":1}"#);
        let at_init =
            |action: &ResolvedAction, given: &Arguments| action.run_env(&Keyring::default(), &given.init_env).unwrap();
        assert_eq!(at_init(&action, &plain), env(&[("s", "t\"x"), ("n", ""), ("o", r#"{"a":[1]}"#), ("i", "7")]));
        let replaced = action.arguments(r#"{"s":true,"x":1,"i":"u"}"#).unwrap();
        assert_eq!(replaced.run.as_str(), r#"{"r":1,"x":1}"#);
        assert_eq!(at_init(&action, &replaced), env(&[("s", "true"), ("i", "u"), ("n", ""), ("o", r#"{"a":[1]}"#)]));
        // Accepted work may run after an update: its container is then one of the new revision.
        let updated = resolved(r#"[{"key":"s","value":"new","init":true}]"#, "[]");
        assert_eq!(at_init(&updated, &plain), env(&[("s", "new")]));
    }

    #[test]
    fn final_protects_only_values_and_only_if_it_is_true() {
        let parameters = r#"[{"key":"a","value":1},{"key":"b","value":null}]"#;
        let protected = resolved(parameters, r#"[{"key":"final","value":true}]"#);
        assert!(matches!(protected.arguments(r#"{"a":1}"#), Err(ArgumentsError::Final)));
        assert!(protected.arguments(r#"{"b":1,"c":2}"#).is_ok());
        let text = resolved(parameters, r#"[{"key":"final","value":"true"}]"#);
        assert!(text.arguments(r#"{"a":1}"#).is_ok());
    }

    #[test]
    fn encrypted_parameters_join_when_the_action_runs_unless_the_payload_has_them() {
        let keys = [("aes-128".to_owned(), "BwcHBwcHBwcHBwcHBwcHBw==".to_owned())].into();
        let keyring = Keyring::new(Some("aes-128"), &keys).unwrap();
        let mut action = resolved("[]", "[]").action;
        let clear = r#"[{"key":"a","value":{"x":1}},{"key":"b","value":2},{"key":"i","value":[3],"init":true}]"#;
        action.parameters = keyring.lock(Parameters::from_json(serde_json::from_str(clear).unwrap()).unwrap());
        let action = ResolvedAction::new(action, Revision(1), None, None, None);
        let run = |payload: &str| {
            let Arguments { run, init_env } = action.arguments(payload).unwrap();
            let env = action.run_env(&keyring, &init_env).unwrap();
            let arguments = action.run_arguments(&keyring, run.as_str()).unwrap().into_owned();
            (run.as_str().to_owned(), arguments, env)
        };
        let env = |text: &str| vec![("i".to_owned(), text.to_owned())];
        assert_eq!(run(r#"{"c":9}"#), (r#"{"c":9}"#.into(), r#"{"a":{"x":1},"b":2,"c":9}"#.into(), env("[3]")));
        assert_eq!(run(r#"{"a":7}"#), (r#"{"a": 7}"#.into(), r#"{"b":2,"a": 7}"#.into(), env("[3]")));
        assert_eq!(run(r#"{"i":"given"}"#), ("{}".into(), r#"{"a":{"x":1},"b":2}"#.into(), env("given")));
        assert_eq!(action.run_arguments(&keyring, "[1]").unwrap(), "[1]", "of a sequence's step");

        let without = Keyring::default();
        let told = "The parameter 'a' is encrypted with the key 'aes-128', which is not configured.";
        assert_eq!(action.run_arguments(&without, "{}").unwrap_err().to_string(), told);
        assert!(action.run_arguments(&without, r#"{"a":1,"b":2}"#).is_ok(), "what is replaced need not be read");
        assert!(action.run_env(&without, &[]).is_err());
    }

    #[test]
    fn only_objects_are_payloads() {
        for payload in ["[]", "\"a\"", "1", "null", "", "{"] {
            assert!(matches!(resolved("[]", "[]").arguments(payload), Err(ArgumentsError::Malformed(_))), "{payload}");
        }
    }

    proptest! {
        #[test]
        fn merging_texts_is_merging_maps(stored in prop::collection::hash_map("[a-f\"]{1,2}", any::<(i8, bool)>(), 0..6),
                                         payload in prop::collection::hash_map("[a-f\"]{1,2}", any::<i8>(), 0..6)) {
            let entries: Vec<Value> = stored
                .iter()
                .map(|(key, (value, init))| json!({ "key": key, "value": value, "init": init }))
                .collect();
            let action = resolved(&serde_json::to_string(&entries).unwrap(), "[]");
            let merged = action.arguments(&serde_json::to_string(&payload).unwrap()).unwrap();
            let mut expected: std::collections::HashMap<String, i8> =
                stored.iter().map(|(key, (value, _))| (key.clone(), *value)).collect();
            expected.extend(payload);
            let (init, run): (std::collections::BTreeMap<_, _>, std::collections::BTreeMap<_, _>) =
                expected.into_iter().partition(|(key, _)| stored.get(key).is_some_and(|(_, init)| *init));
            prop_assert_eq!(merged.run.read::<std::collections::BTreeMap<String, i8>>().unwrap(), run);
            let env = action.run_env(&Keyring::default(), &merged.init_env).unwrap();
            let env: std::collections::BTreeMap<String, i8> =
                env.into_iter().map(|(key, text)| (key, text.parse().unwrap())).collect();
            prop_assert_eq!(env, init);
        }
    }
}
