//! Judges the rules in `netlify.toml` and `vercel.json`, which Whisp does not apply.

use serde_json::Value;
use whisp_plan::{FileTree, paths::has_extension};

use crate::{
    HEADERS_FILE, REDIRECTS_FILE,
    essential::{is_essential_header, is_essential_redirect},
};

pub(crate) const FILES: [&str; 2] = ["netlify.toml", "vercel.json"];
/// A message names this many rules.
const MAX_NAMED: usize = 5;
/// The lists of rules in netlify.toml and vercel.json, and the file that replaces each.
const LISTS: [(&str, &str); 4] = [
    ("redirects", REDIRECTS_FILE),
    ("rewrites", REDIRECTS_FILE),
    ("routes", REDIRECTS_FILE),
    ("headers", HEADERS_FILE),
];
const SOURCE_KEYS: [&str; 4] = ["from", "for", "source", "src"];
const SETTINGS: [&str; 2] = ["trailingSlash", "bulkRedirectsPath"];

/// Returns the warnings about the file at `path`, or the problem that must stop a deployment.
pub(crate) fn check(path: &str, bytes: Vec<u8>) -> Result<Vec<String>, String> {
    let document =
        parse(path, bytes).map_err(|cause| format!("{cause}, so its rules cannot be checked; correct it"))?;
    check_rules(path, &document)
}

/// An error quotes no value, which may be a password.
fn parse(path: &str, bytes: Vec<u8>) -> Result<Value, String> {
    let tree = FileTree::memory([(path, bytes)]);
    if has_extension(path, &["toml"]) {
        return Ok(tree.toml(path)?.unwrap_or_default());
    }
    let Some(text) = tree.configuration(path)?.filter(|text| !text.trim().is_empty()) else { return Ok(Value::Null) };
    match serde_json::from_str(&text) {
        Ok(document @ Value::Object(_)) => Ok(document),
        Ok(_) => Err(format!("{path} is not a JSON object")),
        Err(error) => Err(format!("{path} is not valid JSON: {error}")),
    }
}

fn check_rules(file: &str, document: &Value) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    for (key, replacement) in LISTS {
        let rules = match &document[key] {
            Value::Array(rules) if !rules.is_empty() => rules.as_slice(),
            // `[headers]` in place of `[[headers]]`.
            rule @ Value::Object(_) => std::slice::from_ref(rule),
            _ => continue,
        };
        let problem = |rules: Vec<&Value>| {
            let sources = rules.into_iter().filter_map(|rule| text_of(rule, &SOURCE_KEYS));
            let sources =
                some(&sources.map(|source| format!("`{}`", source.replace(char::is_control, ""))).collect::<Vec<_>>());
            format!(
                "{file}: the {key} for {sources} are not applied; move them to the site's {replacement}, or to a server"
            )
        };
        // Vercel's routes take precedence over files, up to `{"handle": "filesystem"}`.
        let forced = if key == "routes" { rules.iter().take_while(|rule| rule["handle"].is_null()).count() } else { 0 };
        let essential = rules.iter().enumerate().filter(|(index, rule)| is_essential(key, rule, *index < forced));
        let essential: Vec<&Value> = essential.map(|(_, rule)| rule).collect();
        if !essential.is_empty() {
            return Err(problem(essential));
        }
        warnings.push(problem(rules.iter().collect()));
    }
    let settings = SETTINGS.into_iter().filter(|key| document.get(*key).is_some());
    warnings.extend(settings.map(|key| format!("{file}: `{key}` is not applied")));
    Ok(warnings)
}

/// Judges a `rule` of the list `key` as the lines that it would be in `_headers` and `_redirects`.
fn is_essential(key: &str, rule: &Value, precedes_files: bool) -> bool {
    let named = ["values", "headers"].into_iter().filter_map(|key| rule[key].as_object()).flatten();
    let listed = rule["headers"].as_array().into_iter().flatten();
    let mut headers = named
        .map(|(name, value)| (name.as_str(), value))
        .chain(listed.filter_map(|header| Some((header["key"].as_str()?, &header["value"]))));
    if headers.any(|(name, value)| is_essential_header(&format!("{name}: {}", value.as_str().unwrap_or_default()))) {
        return true;
    }
    let Some(source) = text_of(rule, &SOURCE_KEYS) else { return false };
    let destination = text_of(rule, &["to", "destination", "dest"]).unwrap_or("/");
    let status = rule["status"].as_u64().unwrap_or(if key == "redirects" { 301 } else { 200 });
    let force = if rule["force"] == true || precedes_files && status >= 400 { "!" } else { "" };
    let conditions: Vec<String> =
        rule["conditions"].as_object().into_iter().flatten().map(|(name, _)| format!("{name}=")).collect();
    is_essential_redirect(&format!("{source} {destination} {status}{force} {}", conditions.join(" ")))
}

fn some(names: &[String]) -> String {
    match names.split_at(names.len().min(MAX_NAMED)) {
        (named, []) => named.join(", "),
        (named, others) => format!("{} and {} more", named.join(", "), others.len()),
    }
}

fn text_of<'a>(rule: &'a Value, keys: &[&str]) -> Option<&'a str> {
    keys.iter().find_map(|key| rule[*key].as_str())
}
