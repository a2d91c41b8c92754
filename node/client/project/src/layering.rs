//! Checks that the modules depend on each other in the order of the table in `lib.rs`.

use whisp_testkit::layers::{Layers, first_word};

/// The modules with which a manifest's apps are checked and bundled.
const BUNDLING: [&str; 6] =
    ["app::bundle", "app::environment", "app::hosts", "app::processes", "app::settings", "app::tags"];
/// Those that may use them from below.
const READERS: [&str; 3] = ["project", "manifest", "files"];

#[test]
fn modules_use_only_lower_layers() {
    let mut violations = Layers::read(env!("CARGO_MANIFEST_DIR")).upward_imports();
    violations.retain(|import| {
        !(READERS.contains(&first_word(&import.file)) && BUNDLING.iter().any(|module| import.item.starts_with(module)))
    });
    assert!(violations.is_empty(), "{violations:#?}");
}
