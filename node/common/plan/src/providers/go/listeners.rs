//! Tells a Go program's server from the listeners of its profiler and its metrics.

use super::programs::is_source;
use crate::{
    FileTree,
    ports::{only_port, port_of_every_listener},
};

/// The port that the server has as a constant, with its file.
pub(super) fn fixed_port(tree: &FileTree) -> Option<(u16, String)> {
    let all = tree.sources(&["go"]);
    if all.iter().any(|(_, text)| text.contains(r#""PORT""#)) {
        return None;
    }
    let address =
        pattern!(r#"(?:\b(?:ListenAndServe|Run|Start|Listen)\((?:"tcp",\s*)?|\bAddr:\s*)"[\w.]*:([0-9]{4,5})""#);
    let main: Vec<_> = all.iter().map(|(file, text)| (file.clone(), without_diagnostics(text))).collect();
    let listeners = if all.iter().any(|(_, text)| pattern!("gin-gonic/gin|labstack/echo").is_match(text)) {
        pattern!(r"\.(?:ListenAndServe|Listen|Run|Start)\(")
    } else {
        pattern!(r"\.(?:ListenAndServe|Listen)\(")
    };
    port_of_every_listener(&main, &[address], listeners)
}

/// The default of the flag `-port`, if a node would take that port for an exporter's.
pub(super) fn flag_port(tree: &FileTree) -> Option<(u16, String)> {
    let sources = tree.sources(&["go"]);
    let flag = pattern!(r#"flag\.\w+\((?:&[\w.]+, )?"(?:port|addr|listen)", "?(?:[\w.]*:)?(9[0-9]{3})\b"#);
    only_port(&sources, &[flag]).filter(|_| sources.iter().all(|(_, text)| !text.contains(r#"PORT""#)))
}

/// Whether the package in `dir` evidently serves HTTP. A worker may listen only to export metrics.
pub(super) fn is_server(tree: &FileTree, dir: &str) -> bool {
    let mut texts = tree.children(dir).into_iter().filter(|path| is_source(path)).filter_map(|file| tree.read(&file));
    texts.any(|text| without_diagnostics(&text).contains(".ListenAndServe") && !text.contains("promhttp"))
}

/// Removes the calls that listen on the customary port of pprof or Prometheus, or that serve pprof on loopback.
fn without_diagnostics(text: &str) -> String {
    let text = pattern!(r#"\.ListenAndServe\("[\w.]*:(?:6060|2112)""#).replace_all(text, "");
    if !text.contains(r#""net/http/pprof""#) {
        return text.into_owned();
    }
    pattern!(r#"\.ListenAndServe\("(?:localhost|127\.0\.0\.1):[0-9]+",\s*nil\)"#).replace_all(&text, "").into_owned()
}
