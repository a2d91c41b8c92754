use protocol::{
    EntityPath, FullyQualifiedName, Revision,
    entity::{Action, ActionLimits, Binding, Package, Parameters, SemVer},
};
use serde_json::{Value, json};

use super::*;
use crate::{arguments::overlay, reach::Reached, resolve::sharing::Sharing};

const OWNER: &str = "owner";
const OTHER: &str = "other";

fn name(text: &str) -> EntityName {
    EntityName::new(text).unwrap()
}

/// A name in capitals is that of a variable.
fn package(namespace: &str, parameters: &Value, keyring: &Keyring) -> Package {
    let entry = |(key, value): (&String, &Value)| Parameter {
        init: *key == key.to_uppercase(),
        ..Parameter::new(key.clone(), value.clone())
    };
    Package {
        namespace: name(namespace),
        name: name("db"),
        version: SemVer::FIRST,
        publish: true,
        binding: (namespace != OWNER).then(|| Binding { namespace: name(OWNER), name: name("db") }),
        parameters: keyring.lock(Parameters(parameters.as_object().unwrap().iter().map(entry).collect())),
        annotations: Parameters::default(),
        updated_ms: 0,
    }
}

/// An action of the owner's package, through the other namespace's binding if that has parameters.
fn resolved(provided: &Value, bound: &Value, keyring: &Keyring) -> ResolvedAction {
    let provider = package(OWNER, provided, keyring);
    let reached = match bound {
        Value::Null => Reached { package: provider, provider: None },
        bound => Reached { package: package(OTHER, bound, keyring), provider: Some(provider) },
    };
    let stored = Action {
        path: EntityPath::package(name(OWNER), name("db")),
        name: name("query"),
        version: SemVer::FIRST,
        publish: false,
        exec: Exec::Blackbox { image: "i".into(), main: None, code: None },
        parameters: Parameters::default(),
        annotations: Parameters::default(),
        limits: ActionLimits::default(),
        updated_ms: 0,
    };
    let binding: Option<FullyQualifiedName> = reached.binding();
    let mut action = ResolvedAction::new(stored, Revision(1), None, Some(&reached.parameters()), binding);
    action.sharing = Sharing::of(&reached, None);
    CredentialGuard::install(&mut action, keyring);
    action
}

/// The name for which `check` refuses a call by `namespace`. The answer must not depend on encryption.
fn refused(
    (provided, bound): (&Value, &Value),
    namespace: &str,
    payload: &str,
    check: impl Fn(MergedCall<'_>) -> Result<(), CredentialOverride>,
) -> Option<String> {
    let keys = [("aes-128".to_owned(), "BwcHBwcHBwcHBwcHBwcHBw==".to_owned())].into();
    let [plain, encrypted] = [Keyring::default(), Keyring::new(Some("aes-128"), &keys).unwrap()].map(|keyring| {
        let (action, namespace) = (&resolved(provided, bound, &keyring), &name(namespace));
        let merged = action.arguments(payload).unwrap();
        check(MergedCall { action, namespace, arguments: &(&merged.run).into(), variables: &merged.init_env })
    });
    assert_eq!(plain, encrypted, "{payload}");
    plain.err().map(|refusal| refusal.name)
}

#[test]
fn a_caller_overrides_nothing_unless_it_replaces_every_credential() {
    let provided = json!({ "host": "db", "PORT": 1, "table": null, "password": "p", "TOKEN": "t" });
    let action = (&provided, &Value::Null);
    for (payload, expected) in [
        (r#"{"table":"t","sql":"s","host":"db"}"#, None),
        (r#"{"host":"mine","PORT":2,"password":"","TOKEN":null}"#, None),
        (r#"{"host":"mine"}"#, Some("host")),
        (r#"{"host":null}"#, Some("host")),
        (r#"{"host":"db","h\u006fst":"mine"}"#, Some("host")),
        (r#"{"PORT":2}"#, Some("PORT")),
        (r#"{"host":"mine","password":"own"}"#, Some("host")),
        (r#"{"host":"mine","TOKEN":"own"}"#, Some("host")),
        (r#"{"password":"p"}"#, Some("password")),
    ] {
        assert_eq!(refused(action, OTHER, payload, |call| call.check_foreign()).as_deref(), expected, "{payload}");
        let of_invoker = refused(action, OWNER, payload, |call| call.check_restricted(None));
        assert_eq!(of_invoker.as_deref(), expected, "{payload}");
        assert_eq!(refused(action, OWNER, payload, |call| call.check_foreign()), None, "{payload}");
    }
}

#[test]
fn an_action_without_credentials_is_merged_and_overridden_as_in_openwhisk() {
    let (provided, payload) = (json!({ "host": "db", "password": "" }), r#"{"host":"mine"}"#);
    let check = |call: MergedCall<'_>| call.check_foreign().and(call.check_restricted(None));
    assert_eq!(refused((&provided, &json!({ "host": "bound" })), OTHER, payload, check), None);
    let action = resolved(&provided, &Value::Null, &Keyring::default());
    assert_eq!(action.arguments(payload).unwrap().run.as_str(), r#"{"password":"","host": "mine"}"#);
    assert!(!action.reserves("host", false));
}

#[test]
fn a_binding_overrides_nothing_unless_every_credential_is_replaced() {
    let provided = json!({ "host": "db", "table": null, "password": "p" });
    for (bound, payload, expected) in [
        (json!({ "table": "t", "own": 1, "host": "db" }), r#"{"table":"u","own":2}"#, None),
        (json!({ "host": "mine", "password": "own" }), r#"{"host":"another"}"#, None),
        (json!({ "host": "mine" }), r#"{"password":"own"}"#, None),
        (json!({ "host": "mine" }), "{}", Some("host")),
        (json!({ "host": null }), "{}", Some("host")),
        (json!({ "host": "db" }), r#"{"host":"mine"}"#, Some("host")),
        (json!({ "HTTPS_PROXY": "mine" }), "{}", Some("HTTPS_PROXY")),
    ] {
        let found = refused((&provided, &bound), OTHER, payload, |call| call.check_foreign());
        assert_eq!(found.as_deref(), expected, "{bound} {payload}");
    }
}

#[test]
fn an_invoker_does_not_redirect_the_credential_of_its_namespaces_binding() {
    let (provided, bound) = (json!({ "host": null }), json!({ "host": "db", "password": "p" }));
    let found = |payload| refused((&provided, &bound), OTHER, payload, |call| call.check_restricted(None));
    assert_eq!(found(r#"{"host":"mine"}"#).as_deref(), Some("host"));
    assert_eq!(found(r#"{"host":"mine","password":"own"}"#), None);
}

#[test]
fn a_triggers_parameters_count_as_the_owners() {
    let (with, without) = (json!({ "host": "db", "password": "p" }), json!({ "host": "db" }));
    for (provided, stored, payload, expected) in [
        (&with, r#"{"host":"staging"}"#, r#"{"sql":"s"}"#, None),
        (&with, r#"{"host":"staging"}"#, r#"{"host":"mine"}"#, Some("host")),
        (&with, r#"{"password":"of trigger"}"#, r#"{"host":"mine"}"#, Some("host")),
        (&without, r#"{"token":"t"}"#, r#"{"host":"mine"}"#, Some("host")),
        (&without, r#"{"token":"t","url":"ours"}"#, r#"{"url":"mine"}"#, Some("url")),
        (&without, r#"{"token":"t","url":"ours"}"#, r#"{"url":"mine","token":"own"}"#, None),
        (&without, r#"{"url":"ours"}"#, r#"{"url":"mine","host":"mine"}"#, None),
    ] {
        let stored = RawJson::checked(stored);
        let input = overlay(&stored, &RawJson::checked(payload)).unwrap();
        let found =
            refused((provided, &Value::Null), OWNER, input.as_str(), |call| call.check_restricted(Some(&stored)));
        assert_eq!(found.as_deref(), expected, "{input:?}");
    }
    let stored = RawJson::checked(r#"{"token":"t","url":"ours"}"#);
    assert!(check_flow_input(r#"{"token":"t","url":"ours","text":"hi"}"#, &stored).is_ok());
    assert!(check_flow_input(r#"{"token":"t","url":"mine"}"#, &stored).is_err());
}

#[test]
fn parameters_that_have_changed_since_the_merge_are_not_the_callers() {
    let version = |parameters| resolved(&parameters, &Value::Null, &Keyring::default());
    let before = version(json!({ "host": "old", "password": "old" }));
    let (action, namespace) = (&version(json!({ "host": "new", "password": "new", "token": "t" })), &name(OTHER));
    let without_credentials = version(json!({ "host": "old" }));
    for (before, payload, is_allowed) in [
        (&before, "{}", true),
        (&before, r#"{"host":"old"}"#, true),
        (&before, r#"{"host":"mine","token":"own"}"#, false),
        (&before, r#"{"host":"old","host":"mine"}"#, false),
        (&before, "{\"host\":\t\"mine\"}", false),
        (&before, r#"{"password":"old"}"#, false),
        (&without_credentials, r#"{"host":"old"}"#, true),
        (&without_credentials, r#"{"host":"mine"}"#, false),
        (&without_credentials, "{\"host\":\t\"mine\"}", false),
    ] {
        let merged = before.arguments(payload).unwrap().run;
        let call = MergedCall { action, namespace, arguments: &merged.as_str().into(), variables: &[] };
        assert_eq!(call.check_foreign().is_ok(), is_allowed, "{payload}");
    }
}

#[test]
fn an_argument_stays_the_callers_when_an_update_adds_its_parameter() {
    let version = |parameters| resolved(&parameters, &Value::Null, &Keyring::default());
    let (action, namespace) = (&version(json!({ "host": "db", "table": "new", "TOKEN": "t" })), &name(OTHER));
    for before in [version(json!({})), version(json!({ "table": "old" }))] {
        for (payload, is_allowed) in [
            (r#"{"sql":"s"}"#, true),
            (r#"{"host":"db"}"#, true),
            (r#"{"host":"mine"}"#, false),
            ("{\"host\":\t\"mine\"}", false),
        ] {
            let marked = before.with_all_setters(&(&before.arguments(payload).unwrap().run).into()).unwrap();
            assert_eq!(before.with_all_setters(&marked), None);
            let call = MergedCall { action, namespace, arguments: &marked, variables: &[] };
            assert_eq!(call.check_foreign().is_ok(), is_allowed, "{payload}");
        }
    }
}

#[test]
fn a_binding_that_changes_after_the_merge_does_not_redirect_a_credential() {
    let (provided, namespace) = (json!({ "host": "db", "table": null, "TOKEN": "t" }), &name(OTHER));
    let version = |bound: &Value| resolved(&provided, bound, &Keyring::default());
    let action = &version(&json!({}));
    for (bound, payload, is_allowed) in [
        (json!({ "host": "db", "table": "t" }), "{}", true),
        (json!({ "host": "mine" }), "{}", false),
        (json!({ "host": "mine", "TOKEN": "own" }), "{}", false),
        (json!({ "host": "mine", "TOKEN": "own" }), r#"{"host":"mine"}"#, false),
    ] {
        let before = version(&bound);
        let merged = before.arguments(payload).unwrap().run;
        assert_eq!(before.own_arguments(&merged.as_str().into()).unwrap(), payload);
        let call = MergedCall { action, namespace, arguments: &merged.as_str().into(), variables: &[] };
        assert_eq!(call.check_foreign().is_ok(), is_allowed, "{bound} {payload}");
    }
}
