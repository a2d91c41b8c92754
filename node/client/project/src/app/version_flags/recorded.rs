//! Stores a version's flags in an annotation, and reads them back.

use protocol::app::{self, NATIVE_IMAGE, processes};
use serde_json::{Map, Value, json};
use whisp_client::{
    Error,
    build::{self, BUILD_ANNOTATION, PLAN_ANNOTATION},
    image::{CHOICE_ANNOTATION, is_uploaded},
};
use whisp_plan::{FileTree, PlanSettings};

use super::{VersionFlag, from_members, inferred};
use crate::{
    bundle::{AppSource, TEMPORARY_DATA},
    host::{Host, Stored},
    marker,
};

/// Only clients read it. Its `settings` count while its `digest` matches, because an older client leaves the annotation
/// in place when it deploys with other flags.
pub(crate) const ANNOTATION: &str = "whisp-flags";

/// The value of [`ANNOTATION`] for a version with these `annotations`, which the user's `settings` have led to.
pub(in crate::app) fn record(settings: &PlanSettings, annotations: &Map<String, Value>) -> Value {
    json!({ "settings": settings, "digest": digest(annotations) })
}

fn digest(annotations: &Map<String, Value>) -> String {
    let effects = [app::ANNOTATION, processes::ANNOTATION, PLAN_ANNOTATION, BUILD_ANNOTATION];
    marker::digest(ANNOTATION, &effects.map(|key| annotations.get(key)))
}

/// The flags of the `stored` app, which `source` is about to replace.
pub(in crate::app) fn of_version(host: &Host, stored: &Stored, source: &AppSource) -> Result<Vec<VersionFlag>, Error> {
    read(stored, source, || {
        let complete = host.get_for_comparison("actions", &host.own(&stored.relative_name()))?;
        Ok(complete.found().and_then(|complete| build::zip_tree(complete.exec["code"].as_str()?)))
    })
}

pub(super) fn read(
    stored: &Stored,
    source: &AppSource,
    download: impl FnOnce() -> Result<Option<FileTree>, Error>,
) -> Result<Vec<VersionFlag>, Error> {
    let annotations = stored.annotation_map();
    let image = match stored.exec["image"].as_str().filter(|image| *image != NATIVE_IMAGE) {
        Some(image) if is_uploaded(image) => json!(annotations.get(CHOICE_ANNOTATION)),
        image => json!({ "image": image }),
    };
    let record = annotations.get(ANNOTATION).filter(|record| record["digest"] == digest(&annotations));
    let settings = match record.map(|record| &record["settings"]).or(annotations.get(PLAN_ANNOTATION)) {
        Some(settings) => from_members(settings),
        None => inferred::flags(stored, &FileTree::folder(&source.path), download)?,
    };
    let acceptance = json!({ TEMPORARY_DATA: annotations.get(TEMPORARY_DATA) });
    Ok([from_members(&image), settings, from_members(&acceptance)].concat())
}
