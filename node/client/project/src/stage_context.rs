//! `--stage` for the commands that otherwise read no manifest.

use whisp_client::{
    Connection,
    contexts::{self, SelectedBy},
    destination::Destination,
};

use crate::{Error, ProjectFiles, manifest::Purpose, stage::StageChoice};

/// Selects the context `name` as `--context` does. In a project with stages it selects the context of that stage, which
/// may have another name, so that the flag means one cluster for all commands.
///
/// # Errors
/// If the project's stages cannot be read, none has this name, or its context is for another host.
pub fn select_stage_context(name: &str) -> Result<(), Error> {
    let files = ProjectFiles::default().or_enclosing();
    let has_stages = files.manifest_path().is_ok() && !matches!(choose(files.clone(), None)?, StageChoice::Unstaged);
    let choice = if has_stages { choose(files, Some(name))? } else { StageChoice::Unstaged };
    let context = match &choice {
        StageChoice::Unstaged => name,
        StageChoice::Chosen(stage) => &stage.context,
        StageChoice::Refused(problems) => return Err(Error::invalid(problems.clone())),
    };
    contexts::select(context, SelectedBy::Flag);
    choice.check(&Destination::of(&Connection::default())?)
}

fn choose(mut files: ProjectFiles, stage: Option<&str>) -> Result<StageChoice, Error> {
    files.stage = stage.map(str::to_owned);
    // For this purpose, no code is loaded.
    Ok(files.read(Purpose::Undeploy, &mut Vec::new())?.project.stage)
}
