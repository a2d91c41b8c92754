//! Warns of what a new version lacks because the project's files have changed, and not its flags.

use protocol::app::{ANNOTATION, processes::RELEASE};
use serde_json::json;
use whisp_client::commands::table::cell;

use super::version_flags::VersionFlag;
use crate::{
    bundle::{AppSource, Bundle},
    host::Stored,
};

/// `bundle` replaces the `stored` app. The user already knows of the `omitted` flags.
pub(super) fn warnings(stored: &Stored, bundle: &Bundle, omitted: &[VersionFlag]) -> Vec<String> {
    [lost_settings(stored, bundle, omitted), lost_processes(bundle, omitted)].concat()
}

fn lost_settings(stored: &Stored, bundle: &Bundle, omitted: &[VersionFlag]) -> Vec<String> {
    let (old, new) = (stored.annotation_map().remove(ANNOTATION).unwrap_or_default(), json!(bundle.app));
    if old["form"] != new["form"] {
        return vec![format!("the form changes from {} to {}", cell(&old["form"]), bundle.app.form.as_str())];
    }
    let given = bundle.source.version_flags();
    let is_known = |name: &str| {
        omitted.iter().any(|flag| flag.is(name, None))
            || given.iter().any(|flag| flag.is(&format!("no-{name}"), None) || flag.is("no-web", None))
    };
    let detected = [("/port", "port"), ("/sticky", "sticky"), ("/static", "static"), ("/static/fallback", "spa")];
    let is_lost = |member: &str| old.pointer(member).is_some() && new.pointer(member).is_none();
    let lost = detected.into_iter().filter(|(member, flag)| is_lost(member) && !is_known(flag));
    lost.map(|(_, flag)| format!("the previous version's `{flag}` setting is no longer detected; --{flag} sets it"))
        .collect()
}

fn lost_processes(bundle: &Bundle, omitted: &[VersionFlag]) -> Vec<String> {
    let AppSource { previous_processes: previous, settings, .. } = &bundle.source;
    let release = previous.release.as_ref().map(|_| ("release", None));
    let workers = previous.workers.keys().map(|name| ("worker", Some(name.as_str())));
    let mut warnings = Vec::new();
    for (flag, worker) in release.into_iter().chain(workers) {
        let name = worker.unwrap_or(RELEASE);
        let is_known = settings.decides_process(name) || omitted.iter().any(|it| it.is(flag, worker));
        if !is_known && bundle.plan.processes.iter().all(|process| process.name != name) {
            warnings.push(format!(
                "the previous version's `{name}` process is removed; to keep it, list it in the Procfile or add --{flag}"
            ));
        }
    }
    warnings
}
