//! Checks that the modules depend on each other in the order of the table in `lib.rs`.

use whisp_testkit::layers::{Layers, first_word};

#[test]
fn modules_use_only_lower_layers() {
    let violations = Layers::read(env!("CARGO_MANIFEST_DIR")).upward_imports();
    assert!(violations.is_empty(), "{violations:#?}");
}

/// The source is read as text, so a method is seen only where it is called on `self` or `groups`.
#[test]
fn modules_call_only_the_methods_that_lower_layers_add_to_groups() {
    let layers = Layers::read(env!("CARGO_MANIFEST_DIR"));
    let mut methods: Vec<(&str, String)> = Vec::new();
    for file in &layers.files {
        let impls = groups_impls(&file.code);
        methods.extend(impls.split(" fn ").skip(1).map(|rest| (file.path.as_str(), first_word(rest).to_owned())));
    }
    assert!(methods.iter().any(|(_, name)| name == "propose_meta"), "found no methods of Groups");

    let mut violations: Vec<String> = Vec::new();
    for file in &layers.files {
        let calls = groups_impls(&file.code).replace("self", "groups") + &file.code;
        let calls: String = calls.split_whitespace().collect();
        for (owner, name) in &methods {
            if layers.layer(owner) > layers.layer(&file.path) && calls.contains(&format!("groups.{name}(")) {
                violations.push(format!("{} calls {name} of {owner}", file.path));
            }
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

/// The bodies of the `impl Groups` blocks in `code`.
fn groups_impls(code: &str) -> String {
    code.split("impl Groups {").skip(1).filter_map(|rest| rest.split("\n}").next()).collect()
}
