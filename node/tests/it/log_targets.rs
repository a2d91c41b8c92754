//! Log targets are an interface: `WHISP_LOG`, extra logging and JSON log consumers expect `node::…` from every layer.

use std::{
    fs,
    path::{Path, PathBuf},
};

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path())
}

fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let files = entries(directory).flat_map(|path| if path.is_dir() { rust_files(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

#[test]
fn nested_crates_log_under_the_node_target() {
    let crates =
        entries(Path::new(env!("CARGO_MANIFEST_DIR"))).filter(|path| path.is_dir()).flat_map(|it| entries(&it));
    let sources = crates.map(|path| path.join("src")).filter(|path| path.is_dir());
    let mut checked = 0;
    for file in sources.flat_map(|directory| rust_files(&directory)) {
        let text = fs::read_to_string(&file).expect("a source file");
        for call in ["trace!(", "debug!(", "info!(", "warn!(", "error!(", "span!("] {
            for arguments in text.split(call).skip(1) {
                assert!(
                    arguments.trim_start().starts_with("target: LOG_TARGET")
                        && text.contains("const LOG_TARGET: &str = \"node::"),
                    "{}: `{call}{arguments:.60}` needs a LOG_TARGET that begins with `node::`",
                    file.display()
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 0, "found no log statements");
}
