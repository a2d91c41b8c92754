//! The labels and domains at which an app can be served.

const MAX_LABEL: usize = 63;

/// The label that resembles `[package/]name`.
pub(crate) fn default_label(app: &str) -> String {
    let words = app.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut label = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    label.truncate(MAX_LABEL);
    if label.is_empty() { "app".to_owned() } else { label.trim_end_matches('-').to_owned() }
}

/// The label of `app` in one of several stages on a cluster. A long name leaves room for the stage.
pub(crate) fn stage_label(app: &str, stage: &str) -> String {
    let (mut app, stage) = (default_label(app), default_label(stage));
    app.truncate(MAX_LABEL.saturating_sub(stage.len() + 1).max(MAX_LABEL / 2));
    default_label(&format!("{app}-{stage}"))
}

pub(crate) fn label(text: &str) -> Result<String, &'static str> {
    let is_valid = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && (1..=MAX_LABEL).contains(&text.len())
        && text.trim_matches('-') == text;
    match is_valid {
        true => Ok(text.to_ascii_lowercase()),
        false if text.contains('.') => Err("a label has no dot; for a domain, use --domain"),
        false => Err("a label has 1 to 63 letters, digits and hyphens, with no hyphen first or last"),
    }
}

pub(crate) fn domain(text: &str) -> Result<String, &'static str> {
    let text = text.strip_suffix('.').unwrap_or(text);
    match text.contains('.') && text.split('.').all(|part| label(part).is_ok()) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("write a domain like shop.example.com, without a scheme or a port"),
    }
}

pub(crate) fn label_or_domain(text: &str) -> Result<String, &'static str> {
    if text.contains('.') { domain(text) } else { label(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_app_name_gives_a_valid_label() {
        let long = format!("{}_b", "a".repeat(62));
        for (app, expected) in [("Shop", "shop"), ("my pkg/a_b.c-", "my-pkg-a-b-c"), ("_", "app"), (&long, &long[..62])]
        {
            assert_eq!(label(&default_label(app)), Ok(expected.to_owned()));
        }
        assert_eq!(stage_label(&long, "EU_live"), format!("{}-eu-live", &long[..55]));
        assert_eq!(label_or_domain("WWW.Shop.test."), Ok("www.shop.test".to_owned()));
        for wrong in ["", "..", "-a", "a_b", "https://a.test", "a.test:80", "a/b"] {
            assert!(label_or_domain(wrong).is_err(), "{wrong}");
        }
    }
}
