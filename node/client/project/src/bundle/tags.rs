//! The tags that an app requires of its nodes.

use protocol::app::Form;
use serde_json::{Map, Value, json};
use whisp_public_api::settings::{TAGS, tags::is_label};

use super::Bundle;

pub(crate) const ANNOTATION: &str = TAGS.name;
pub(crate) const EXPECTED: &str = "a tag such as `gpu`, of at most 63 letters, digits and characters of `._-:/=`";
const HEADING: &str = "Placement (kept by later deployments)";

#[derive(clap::Args)]
pub(crate) struct TagFlags {
    /// Run only on nodes that have all of these tags; replaces the earlier tags
    #[arg(long = "tag", value_name = "TAG,...", value_delimiter = ',', value_parser = parse, help_heading = HEADING)]
    tags: Vec<String>,
    /// Require no tags
    #[arg(long, conflicts_with = "tags", help_heading = HEADING)]
    no_tags: bool,
}

impl TagFlags {
    pub fn annotation(&self) -> Option<(String, Value)> {
        (!self.tags.is_empty()).then(|| (ANNOTATION.to_owned(), json!(self.tags)))
    }

    pub fn removed_annotation(&self) -> Option<&'static str> {
        self.no_tags.then_some(ANNOTATION)
    }

    pub fn warning(&self, bundle: &Bundle) -> Option<&'static str> {
        warning(&self.tags, bundle)
    }
}

pub(crate) fn parse(text: &str) -> Result<String, String> {
    let tag = text.trim();
    is_label(tag).then(|| tag.to_owned()).ok_or_else(|| format!("expected {EXPECTED}"))
}

/// `None` unless the annotation is a list of valid tags.
pub(crate) fn of(annotations: &Map<String, Value>) -> Option<Vec<String>> {
    annotations.get(ANNOTATION)?.as_array()?.iter().map(|tag| parse(tag.as_str()?).ok()).collect()
}

pub(crate) fn warning(tags: &[String], bundle: &Bundle) -> Option<&'static str> {
    let is_unused = !tags.is_empty() && bundle.app.form == Form::Static;
    is_unused.then_some("every node serves a static site, whatever its tags")
}
