//! Checks that the modules depend on each other in the order of the table in `lib.rs`.

use whisp_testkit::layers::{Layers, first_word};

#[test]
fn modules_use_only_lower_layers() {
    let mut violations = Layers::read(env!("CARGO_MANIFEST_DIR")).upward_imports();
    violations.retain(|import| !(first_word(&import.file) == "bundle" && first_word(&import.item) == "manifest"));
    assert!(violations.is_empty(), "{violations:#?}");
}
