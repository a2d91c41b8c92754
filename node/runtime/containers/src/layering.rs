//! Checks that the modules depend on each other in the order of the table in `lib.rs`.

use whisp_testkit::layers::{Import, Layers};

/// The files whose methods of `Backend` encode or decode prefixed kinds, for backends that have only the released ones.
const ADAPTERS: [&str; 2] = ["backend/mod.rs", "backend/process.rs"];

#[test]
fn modules_use_only_lower_layers() {
    let mut violations = Layers::read(env!("CARGO_MANIFEST_DIR")).upward_imports();
    violations.retain(|import| !is_allowed_use_of_compat(import));
    assert!(violations.is_empty(), "{violations:#?}");
}

fn is_allowed_use_of_compat(import: &Import) -> bool {
    let Some(item) = import.item.strip_prefix("compat::") else { return false };
    import.is_reexport || (item.starts_with("kind_prefixes") && ADAPTERS.contains(&import.file.as_str()))
}
