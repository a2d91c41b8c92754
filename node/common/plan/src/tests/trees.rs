use std::{fs, os::unix::fs::symlink};

use super::*;

const FILES: Files<'_> =
    &[(".nvmrc", "\u{feff}22"), ("a-b.js", ""), ("a/b/c.js", "c"), ("env/pyvenv.cfg", ""), ("node_modules/x.js", "")];

fn folder() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in FILES {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    folder
}

#[test]
fn a_folder_a_zip_and_memory_read_alike() {
    let folder = folder();
    let (linked, unlinked) = (FileTree::folder(folder.path()), FileTree::folder_without_links(folder.path()));
    for tree in [tree(FILES), FileTree::zip(zipped(FILES)).unwrap(), linked, unlinked] {
        assert_eq!(tree.entries(""), [".nvmrc", "a", "a-b.js", "env", "node_modules"]);
        assert_eq!(tree.find(3, &[], |_| true), ["a-b.js", "a/b/c.js"]);
        assert_eq!(tree.read("./a/../.nvmrc").unwrap(), "22");
        assert_eq!(tree.subtree("a").read("b/c.js").unwrap(), "c");
        assert!(tree.is_dir("a/b/") && !tree.has("a/b") && !tree.is_dir("a-b.js"));
        assert!(!tree.subtree("a").has("../a-b.js") && !tree.has(folder.path().join("a-b.js").to_str().unwrap()));
    }
}

#[test]
fn links_are_followed_only_on_request() {
    let folder = folder();
    symlink("a/b", folder.path().join("link")).unwrap();
    symlink("a-b.js", folder.path().join("link.js")).unwrap();
    let unlinked = FileTree::folder_without_links(folder.path());
    assert!(!unlinked.has("link/c.js") && !unlinked.has("link.js") && unlinked.entries("link").is_empty());
    let selected = FileTree::folder(folder.path()).only_files(["a", "link/c.js"]);
    assert_eq!(selected.find(3, &[], |_| true), ["link/c.js"]);
}

#[test]
fn an_unusable_configuration_is_named() {
    let files = [("large", vec![b' '; (1 << 20) + 1]), ("latin", vec![0xe9]), ("broken", b"a = 1\nb".to_vec())];
    let tree = FileTree::zip(zipped(&files)).unwrap();
    for (file, cause) in [("large", "limit of 1 MB"), ("latin", "not UTF-8"), ("broken", "at line 2")] {
        let refusal = tree.toml(file).unwrap_err().message;
        assert!(refusal.starts_with(file) && refusal.contains(cause), "{refusal}");
    }
}
