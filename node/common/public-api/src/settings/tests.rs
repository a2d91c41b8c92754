use serde_json::{Value, json};

use super::{Annotated::*, *};

fn warning_for(key: &str, value: Value, entity: Annotated) -> Option<String> {
    let mut annotations = Parameters::default();
    annotations.set(key.to_owned(), value);
    warning(key, &Subject::new(entity, &annotations))
}

#[test]
fn an_annotation_without_effect_gets_advice_without_its_value() {
    for (key, entity, advice) in [
        ("retries", Function, "did you mean `retry`?"),
        ("maxRetries", Function, "did you mean `retry`?"),
        ("minWarm", App, "did you mean `min-warm`?"),
        ("Fianl", Function, "did you mean `final`?"),
        ("invoker-resource", Function, "did you mean `invoker-resources`?"),
        ("order", Rule, "did you mean `ordered`?"),
        ("retries", Rule, "`retry` belongs on an action"),
        ("final", Package, "`final` belongs on an action"),
        ("provide-state", Package, "belongs on an action or a binding"),
        ("ordered", Trigger, "`ordered` belongs on a rule"),
        ("final", Function, "without quotes"),
        ("provide-state", Binding, "without quotes"),
        ("conductor", Sequence, "no effect on a sequence"),
        ("fork", App, "no effect on an app"),
        ("require-wisk-auth", Function, "did you mean `require-whisk-auth`?"),
    ] {
        let text = warning_for(key, json!("hush"), entity).expect(key);
        assert!(text.contains(advice) && !text.contains("hush"), "{text}");
    }
    assert!(warning_for("provide-api-key", json!("false"), Function).unwrap().contains("counts as `true`"));
}

#[test]
fn only_what_is_surely_meant_as_a_setting_is_a_mistake() {
    for (key, value, entity, expected) in [
        ("provide-api-key", json!("false"), Function, true),
        ("provide-state", json!("false"), Binding, true),
        ("final", json!("true"), Function, true),
        ("retries", json!(3), Function, true),
        ("maxRetries", json!(3), Function, true),
        ("provideState", json!(false), Function, true),
        ("retry", json!({ "max": 2 }), Trigger, true),
        ("provide-state", json!(false), Package, true),
        ("provide-api-key", json!(false), Package, false),
        ("order", json!(1), Rule, false),
        ("form", json!("contact"), Function, false),
        ("feed", json!(true), Package, false),
        ("conductor", json!(true), Sequence, false),
        ("raw-http", json!(true), Function, false),
    ] {
        let mut annotations = Parameters::default();
        annotations.set(key.to_owned(), value);
        assert_eq!(is_mistake(key, &Subject::new(entity, &annotations)), expected, "{key} on {entity:?}");
    }
}

#[test]
fn every_misspelling_of_every_setting_warns() {
    for Setting { name, entities, synonyms, .. } in ALL {
        let mut swapped = name.as_bytes().to_vec();
        swapped.swap(2, 3);
        let typos = [name[..name.len() - 1].to_owned(), format!("{name}s"), String::from_utf8(swapped).unwrap()];
        let styles = [name.to_uppercase(), name.replace('-', "_"), name.replace('-', "")];
        let others = typos.into_iter().chain(styles).chain(synonyms.iter().map(ToString::to_string));
        for (key, entity) in
            others.filter(|key| key != name).flat_map(|key| entities.iter().map(move |it| (key.clone(), it)))
        {
            let text = warning_for(&key, json!(true), *entity).unwrap_or_default();
            assert!(text.contains(&format!("`{name}`")), "{key} on {entity:?}: {text:?}");
        }
    }
}

#[test]
fn settings_and_users_own_annotations_get_no_warning() {
    for key in ["description", "owner", "order", "seed", "entry", "version", "connector", "website", "tags", ""] {
        assert_eq!(warning_for(key, json!(true), Function), None);
    }
    for setting in ALL {
        assert!(!setting.description.is_empty(), "{}", setting.name);
        assert_eq!(warning_for(setting.name, json!(true), setting.entities[0]), None);
    }
    assert_eq!(warning_for("provide-api-key", json!(false), Sequence), None);
}

#[test]
fn a_missing_prerequisite_warns_only_if_all_annotations_are_known() {
    let mut annotations = Parameters::default();
    annotations.set(RAW_HTTP.name, true);
    let warn = |annotations: &Parameters, is_complete| {
        warning(RAW_HTTP.name, &Subject { is_complete, ..Subject::new(Function, annotations) })
    };
    assert!(warn(&annotations, true).unwrap().ends_with("it needs `web-export`"));
    assert_eq!(warn(&annotations, false), None);
    annotations.set(WEB_EXPORT.name, true);
    assert_eq!(warn(&annotations, true), None);
}

#[test]
fn protection_that_whisp_does_not_give_is_refused() {
    let web = |key: &str, value: Value| json!({ "web-export": true, key: value });
    for (entity, given, expected) in [
        (Function, web("web-secure", json!("hush")), "anyone could call"),
        (Sequence, web("require-adobe-auth", json!(true)), "anyone could call"),
        (Function, web("requre_whisk_auth", json!("hush")), "anyone could call"),
        (Function, web("require-whisk-auth=hush", json!(true)), "anyone could call"),
        (Function, web("require-whisk-auth", json!("")), "protects nothing"),
        (Function, web("require-whisk-auth", json!("true")), "protects nothing"),
        (Function, web("require-whisk-auth", json!("${TOKEN}")), "protects nothing"),
        (Function, json!({ "disable-download": true }), "would get its code"),
        (Package, json!({ "require-whisk-auth": "hush" }), "on each web action"),
        (Binding, json!({ "require-gw-auth": true }), "on each web action"),
        (App, json!({ "webSecure": true }), "team or private"),
        (Function, web("require-whisk-auth", json!("$hush")), ""),
        (Function, web("require-adobe-auth", json!(false)), ""),
        (Function, web("required-author", json!("Ada")), ""),
        (Function, json!({ "require-adobe-auth": true }), ""),
        (Function, json!({ "web-export": true, "web-secure": true, "require-whisk-auth": true }), ""),
        (Package, json!({ "require-whisk-auth": false }), ""),
    ] {
        let mut annotations = Parameters::default();
        for (key, value) in given.as_object().unwrap() {
            annotations.set(key.clone(), value.clone());
        }
        let text =
            check(&Subject { is_complete: true, ..Subject::new(entity, &annotations) }).err().unwrap_or_default();
        assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{given}: {text}");
        assert!(!text.contains("hush"), "{text}");
    }
}
