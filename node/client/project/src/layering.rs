//! Checks that the modules depend on each other in the order of the table in `lib.rs`.

use whisp_testkit::layers::Layers;

#[test]
fn modules_use_only_lower_layers() {
    let violations = Layers::read(env!("CARGO_MANIFEST_DIR")).upward_imports();
    assert!(violations.is_empty(), "{violations:#?}");
}
