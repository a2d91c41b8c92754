//! Compares the generated files under `docs/` with what a test has rendered, or rewrites them with `UPDATE_GOLDEN=1`.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

const UPDATE_COMMAND: &str = "UPDATE_GOLDEN=1 ./dev test reference::";
const START: &str = "<!-- generated:";
const END: &str = "<!-- /generated -->";

/// Checks the text between the markers of the page `file`. `source` tells its readers what to edit instead.
pub fn check_page(file: &str, source: &str, text: &str) {
    let page = read(file);
    let (before, rest) = page.split_once(START).unwrap_or_else(|| panic!("{file} lacks `{START}`"));
    let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("{file} lacks `{END}`"));
    let marker = format!("{START} edit {source}, then run `{UPDATE_COMMAND}` -->");
    check(file, &format!("{before}{marker}\n\n{}\n\n{END}{after}", text.trim()));
}

/// Checks the JSON Schema in `file`. It is in draft 7, which editors support best.
pub fn check_schema(file: &str, title: &str, mut schema: serde_json::Value) {
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema["title"] = title.into();
    check(file, &format!("{schema:#}\n"));
}

/// Reads a file, given its path in the repository.
pub fn read(file: &str) -> String {
    fs::read_to_string(path(file)).unwrap_or_else(|error| panic!("cannot read {file}: {error}"))
}

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)
}

fn check(file: &str, expected: &str) {
    let found = read(file);
    if found == expected {
        return;
    }
    if env::var_os("UPDATE_GOLDEN").is_some() {
        return fs::write(path(file), expected).expect("the file is writable");
    }
    let equal = found.lines().zip(expected.lines()).take_while(|(found, expected)| found == expected).count();
    let [found, expected] = [found.as_str(), expected].map(|text| text.lines().nth(equal).unwrap_or_default());
    panic!("{file}:{} is stale; run `{UPDATE_COMMAND}`\n   found: {found}\nexpected: {expected}", equal + 1);
}

/// A table whose cells are Markdown, and a blank line. Without rows it is empty.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [&str; N]| format!("| {} |\n", cells.map(|cell| cell.replace('|', r"\|")).join(" | "));
    let body: String = rows.into_iter().map(|row| line(row.each_ref().map(String::as_str))).collect();
    if body.is_empty() {
        return body;
    }
    format!("{}{}{body}\n", line(header), line(["---"; N]))
}

/// Each item as code, with commas between them.
pub fn code_list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("`{}`", item.as_ref())).collect();
    items.join(", ")
}

/// Converts text whose only markup is backticks to one line of Markdown, for a page in `docs/reference/`.
pub fn markdown(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut parts: Vec<String> = line.split('`').map(str::to_owned).collect();
    for prose in parts.iter_mut().step_by(2) {
        *prose = prose.split_inclusive(' ').map(markdown_word).collect();
    }
    parts.join("`")
}

/// Flags and URLs become code, because mdBook would turn `--` into a dash and GitHub would link to an example.
fn markdown_word(text: &str) -> String {
    let word = text.trim_end_matches([' ', '.', ',', ';', ':', ')', ']']);
    let rest = &text[word.len()..];
    if let Some(page) = word.strip_prefix("docs/") {
        return format!("[{page}](../{page}){rest}");
    }
    if word.starts_with("--") || word.starts_with('_') || word.contains("://") {
        return format!("`{word}`{rest}");
    }
    let special = ['\\', '<', '>', '*', '[', '~', '$'];
    special.into_iter().fold(text.to_owned(), |text, symbol| text.replace(symbol, &format!("\\{symbol}")))
}
