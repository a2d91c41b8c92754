//! `--stage` for the commands that otherwise read no manifest.

use whisp_client::Connection;

use crate::{Error, ProjectFiles, manifest::Purpose, stage::StageChoice};

/// `connection` with `--context name`. In a project with stages it gets the context of that stage instead, which may have
/// another name, so that the flag means one cluster for all commands.
///
/// # Errors
/// If the project's stages cannot be read, none has this name, or `connection` leads to another host.
pub fn select_stage_context(name: &str, connection: &Connection) -> Result<Connection, Error> {
    let files = ProjectFiles::default().or_enclosing();
    let has_stages = files.manifest_path().is_ok() && !matches!(choose(files.clone(), None)?, StageChoice::Unstaged);
    let choice = if has_stages { choose(files, Some(name))? } else { StageChoice::Unstaged };
    match choice {
        StageChoice::Unstaged => Ok(Connection { context: Some(name.to_owned()), ..connection.clone() }),
        choice => choice.select(connection),
    }
}

fn choose(mut files: ProjectFiles, stage: Option<&str>) -> Result<StageChoice, Error> {
    files.stage = stage.map(str::to_owned);
    // For this purpose, no code is loaded.
    Ok(files.read(Purpose::Undeploy, &mut Vec::new())?.project.stage)
}
