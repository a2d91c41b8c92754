use protocol::FullyQualifiedName;

use super::*;
use crate::sources;

/// Valid for every credential.
const VALUE: &str = "whsec_hunter22";
const KEY: &str = "-----BEGIN PRIVATE KEY-----hunter22";

fn lookup(name: &str) -> Lookup {
    let secrets = [("S", VALUE), ("KEY", KEY), ("EMPTY", ""), ("NUL", "\0")];
    Ok(secrets.iter().find(|(known, _)| *known == name).map(|(_, value)| (Revision(1), (*value).to_owned())))
}

/// What a CREATE stores, or an UPDATE of `stored`.
fn write(source: &str, parameters: &Value, stored: Option<&Value>) -> Result<Value, String> {
    let (parameters, mut current) = (parameters.as_object().unwrap(), stored.cloned());
    let references = current.as_mut().map(|config| resolve(source, config, lookup).unwrap()).unwrap_or_default();
    let given = read(given_names(source, parameters).map_err(|error| error.0)?, lookup).map_err(|error| error.0)?;
    let source = *sources::ALL.iter().find(|known| known.name() == source).unwrap();
    let request = Request {
        action: source.actions()[0],
        trigger: &FullyQualifiedName::parse("n/t").unwrap(),
        id: "0",
        parameters,
        current: current.as_ref(),
        public_url: "",
        now_ms: 0,
    };
    let configured = configure(source, &request, &given, &references).map_err(|error| error.0)?;
    let mut resolved = configured.with_references.clone();
    resolve(source.name(), &mut resolved, lookup).unwrap();
    assert_eq!(resolved, configured.with_values);
    Ok(configured.with_references)
}

/// Valid parameters for every source, with `value` for `parameter`.
fn with(parameter: &str, value: Value) -> Value {
    let mut all = json!({
        "brokers": "b:1", "url": "mqtts://h", "topic": "t", "host": "h", "dbname": "d", "username": "u", "user": "u",
        "password": "p", "tables": "t", "repository": "r", "signature": "stripe",
        "clientCertificate": "-----BEGIN CERTIFICATE-----", "clientKey": "-----BEGIN PRIVATE KEY-----",
        "bucket": "b", "accessKeyId": "a", "secretAccessKey": "s",
    });
    if parameter == "previousSecret" {
        all["secret"] = json!({ "secret": "S" });
    }
    all[parameter] = value;
    all
}

#[test]
fn every_credential_is_stored_as_its_reference() {
    let unrelated = json!({ "isJSONData": true, "filter": "a/b", "pollInterval": 60, "events": "*", "headers": "x" });
    for source in sources::ALL
        .map(|source| source.name())
        .into_iter()
        .filter(|source| !matches!(*source, "alarms" | "incidents" | "schedules" | "state"))
    {
        assert!(!credentials::of(source).is_empty(), "{source}");
        for &Credential { parameter, pointer, .. } in credentials::of(source) {
            let (name, value) = if parameter == "clientKey" { ("KEY", KEY) } else { ("S", VALUE) };
            let reference = json!({ "secret": name });
            let created = write(source, &with(parameter, reference.clone()), None).unwrap();
            let updated = write(source, &unrelated, Some(&created)).unwrap();
            let plain = write(source, &json!({ parameter: value }), Some(&created)).unwrap();
            assert_eq!(plain.pointer(pointer).unwrap(), value);
            let moved = write(source, &json!({ parameter: reference }), Some(&plain)).unwrap();
            for stored in [&created, &updated, &moved] {
                assert_eq!(stored.pointer(pointer), Some(&reference), "{source} {parameter}");
                assert!(!stored.to_string().contains("hunter22"), "{stored}");
            }
            // A source removes, ignores or refuses an empty credential.
            for empty in [json!(""), Value::Null] {
                let mut update = unrelated.clone();
                update[parameter] = empty;
                assert!(!format!("{:?}", write(source, &update, Some(&created))).contains("hunter22"));
            }

            for unusable in ["MISSING", "EMPTY", "NUL"] {
                assert!(write(source, &with(parameter, json!({ "secret": unusable })), None).is_err());
                let mut broken = created.clone();
                *broken.pointer_mut(pointer).unwrap() = json!({ "secret": unusable });
                assert!(write(source, &unrelated, Some(&broken)).is_err());
                assert_eq!(write(source, &json!({ parameter: reference }), Some(&broken)).unwrap(), created);
                assert!(problem(&resolve(source, &mut broken, lookup).unwrap()).unwrap().contains(unusable));
            }
        }
    }
}

#[test]
fn a_misplaced_or_malformed_reference_is_refused() {
    for (parameter, value) in [
        ("password", json!({ "secret": 1 })),
        ("password", json!({ "secret": "S", "namespace": "other" })),
        ("username", json!({ "secret": "S" })),
    ] {
        assert!(write("postgres", &with(parameter, value), None).unwrap_err().contains("must be a string"));
    }
    let stored = write("couchdb", &with("password", json!({ "secret": "S" })), None).unwrap();
    let elsewhere = json!({ "host": "other", "password": "p", "filter": "a/b" });
    assert!(write("couchdb", &elsewhere, Some(&stored)).unwrap_err().contains("another host"));
}

#[test]
fn a_binding_with_other_credentials_than_its_feed_is_noticed() {
    let values = [json!("old"), json!(1234), json!({"secret": "S"}), json!({"secret": "KEY"})];
    for (source, name) in
        [("s3", "secretAccessKey"), ("kafka", "password"), ("mqtt", "password"), ("postgres", "password")]
    {
        for used in &values {
            let mut config = write(source, &with(name, used.clone()), None).unwrap();
            let references = resolve(source, &mut config, lookup).unwrap();
            let warns =
                |bound: Value| outdated_credential(source, &config, &references, bound.as_object().unwrap()).is_some();
            assert!(!warns(json!({})));
            for bound in &values {
                assert_eq!(warns(with(name, bound.clone())), bound != used, "{source}: {used}, {bound}");
            }
        }
    }
}
