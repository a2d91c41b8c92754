//! Refuses to remove the variable that keeps an app from falling back on SQLite.

use protocol::app::ANNOTATION;
use whisp_client::build;
use whisp_plan::{BuildPlan, FileTree, recipe::DataSigns, settings::NATIVE, sqlite::Variables};

use super::environment::known_value;
use crate::{
    Error,
    bundle::TEMPORARY_DATA,
    host::{Host, Stored},
    project::secrets_in,
};

/// Parts of the names of the variables that select a database server. Only they are worth downloading the code.
const NAME_PARTS: [&str; 6] = ["DB", "DATABASE", "DATASOURCE", "PG", "POSTGRES", "MYSQL"];

/// Checks that the `stored` app can do without the `removed` variables.
pub(super) fn check_removal(host: &Host, stored: &Stored, removed: &[String]) -> Result<(), Error> {
    let annotations = stored.annotation_map();
    let may_select_server = removed.iter().any(|name| NAME_PARTS.iter().any(|part| name.contains(part)));
    if !may_select_server || annotations.contains_key(TEMPORARY_DATA) {
        return Ok(());
    }
    let complete = host.get_for_comparison("actions", &host.own(&stored.relative_name()))?.found();
    let code = complete.and_then(|complete| build::zip_tree(complete.exec["code"].as_str()?));
    let app = annotations.get(ANNOTATION).and_then(|app| serde_json::from_value(app.clone()).ok());
    let Some((code, app)) = code.zip(app) else { return Ok(()) };
    let (plan, project) = (BuildPlan::new(app, NATIVE, ""), FileTree::empty());
    let lost = |variables: &Variables| {
        DataSigns { code: &code, project: &project, dockerfile: None, image_volumes: &[], variables }.lost_data(&plan)
    };
    let parameters = stored.parameters.iter().map(|it| (it.key.clone(), known_value(it)));
    let mut variables: Variables = parameters.chain(secrets_in(&annotations).map(|it| (it.to_owned(), None))).collect();
    let before = lost(&variables);
    variables.retain(|name, _| !removed.contains(name));
    match lost(&variables).filter(|after| before.as_ref() != Some(after)) {
        Some(cause) => Err(Error::Failed(format!(
            "without {}, {cause}, which is lost whenever a container stops; to accept that, first deploy the app with \
             --temporary-data",
            removed.join(" and ")
        ))),
        None => Ok(()),
    }
}
