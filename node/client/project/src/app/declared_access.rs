//! Keeps `whisp app deploy`, which reads no manifest, from publishing an app that a manifest restricts.

use std::path::Path;

use crate::{
    text_file::{MANIFESTS, read_yaml},
    yaml::{Entry, Node},
};

/// Call it for a new app without `--access`.
///
/// # Errors
/// If a manifest in `folder` or above it restricts an app with that source, in any stage.
pub(super) fn check(folder: &Path) -> Result<(), String> {
    let Ok(folder) = folder.canonicalize() else { return Ok(()) };
    for (directory, name) in folder.ancestors().flat_map(|directory| MANIFESTS.map(|name| (directory, name))) {
        let Ok(manifest) = read_yaml(&directory.join(name)) else { continue };
        let (declared, staged) = (apps(&manifest, "stages"), apps(&manifest, ""));
        let has_source = |app: &Entry| {
            let source = app.value.member("source").and_then(Node::text).unwrap_or(".");
            directory.join(source).canonicalize().is_ok_and(|source| source == folder)
        };
        let is_this = |app: &&Entry| declared.iter().any(|it| it.key == app.key && has_source(it));
        let mut accesses = staged.into_iter().filter(is_this).filter_map(|app| app.value.member("access"));
        if let Some(access) = accesses.find(|access| access.text().is_some_and(|text| text != "public")) {
            return Err(format!(
                "{} restricts the access to this app, and this command does not read the manifest; run `whisp deploy`, or \
                 choose with --access",
                access.at
            ));
        }
    }
    Ok(())
}

/// The entries of every `apps` in `node`, except below the key `skipped`.
fn apps<'n>(node: &'n Node, skipped: &str) -> Vec<&'n Entry> {
    let below = |entry: &'n Entry| match entry.key.as_str() {
        "apps" => entry.value.entries().iter().collect(),
        _ => apps(&entry.value, skipped),
    };
    node.entries().iter().filter(|entry| entry.key != skipped).flat_map(below).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_the_source_of_a_restricted_app_is_refused() {
        let root = tempfile::tempdir().unwrap();
        for folder in ["admin", "shop", "wiki", "other"] {
            fs::create_dir(root.path().join(folder)).unwrap();
        }
        let manifest = "apps: {admin: {source: admin, access: team}, shop: {source: shop, access: public}}\n\
                        packages: {p: {apps: {wiki: {source: wiki}}}}\n\
                        stages: {live: {packages: {p: {apps: {wiki: {access: private}}}}}}";
        fs::write(root.path().join("manifest.yaml"), manifest).unwrap();
        let is_refused = |folder| check(&root.path().join(folder)).is_err();
        assert_eq!(["admin", "wiki", "shop", "other", "."].map(is_refused), [true, true, false, false, false]);
    }
}
