//! `--check` and `--no-check` of `whisp action create` and `update`.
//!
//! A check starts a container and runs the function's top level. Without these flags, the host therefore checks only code
//! that forks, that looks broken or whose imports were not all found.

use protocol::annotations::FORK;
use whisp_imports::FunctionCode;
use whisp_plan::BuildNeed;
use whisp_public_api::bodies::builds::{LoadFailure, LoadOutcome};

use crate::{
    Error, Reply, Route,
    build::{
        BuildRequest,
        check::{self, FunctionUpdate, Preparation},
        zip_tree,
    },
    commands::entity::{Definition, Exec, Target},
    output, platform,
};

#[derive(Debug, clap::Args)]
pub(super) struct CheckFlags {
    /// Initialize the function first, without calling it, and store it only if it loads
    #[arg(long, conflicts_with_all = ["no_check", "sequence"])]
    check: bool,
    /// Store the function even if it cannot load, or if packages that it needs cannot be installed
    #[arg(long)]
    no_check: bool,
    /// Whether the client has warned of an import of the new code.
    #[arg(skip)]
    pub has_import_warnings: bool,
}

impl CheckFlags {
    /// Sends `body` to `route`. `build` is `None` without code.
    pub fn put(
        &self,
        target: &Target,
        route: &Route,
        body: &Definition,
        build: Option<&BuildRequest>,
        warnings: &mut Vec<String>,
    ) -> Result<Reply, Error> {
        let client = &target.client;
        // Only the top level shows whether a function can fork.
        let forks = body.annotations.iter().flatten().any(|pair| pair.key == FORK && pair.value.get() == "true");
        let tries_fork = forks && !self.no_check && !platform::is_wsk();
        let build = match build {
            None if !self.check && !tries_fork => return client.put(route, body),
            Some(build) if self.no_check || platform::is_wsk() && !self.check => {
                return build.put(client, route, body, warnings);
            }
            _ => build.cloned().unwrap_or_else(|| BuildRequest::new(BuildNeed::Nothing)),
        };
        let code = body.exec.as_ref().and_then(|exec| exec.code.as_deref());
        let update = FunctionUpdate { client, name: &target.name, body, code, build: &build, waits: true };
        let preparation = if self.check {
            check(&update)?
        } else if body.exec.as_ref().is_some_and(looks_broken) && client.build_support().is_ok_and(|it| it.checks) {
            settle_doubt(&update)?
        } else if self.has_import_warnings && client.build_support().is_ok_and(|it| it.checks) {
            try_loading(&update, "missing imports")?
        } else if tries_fork && client.build_support()?.checks {
            try_loading(&FunctionUpdate { waits: false, ..update }, "obstacles to forks")?
        } else {
            Preparation::None
        };
        update.store(route, &preparation, warnings)
    }
}

fn looks_broken(exec: &Exec) -> bool {
    let Some(text) = &exec.code else { return false };
    let archive = zip_tree(text);
    let code = archive.as_ref().map_or(FunctionCode::Text(text), FunctionCode::Archive);
    whisp_imports::looks_broken(&exec.kind, exec.main.as_deref().unwrap_or("main"), code)
}

/// Refuses code that looks broken if it indeed cannot load.
fn settle_doubt(update: &FunctionUpdate<'_, Definition>) -> Result<Preparation, Error> {
    let (outcome, preparation) = update.check()?;
    if let LoadOutcome::Failed(failure) = &outcome {
        return Err(refusal(failure));
    }
    if let Some(reason) = outcome.skip_reason() {
        output::warning(format_args!(
            "the code may have a syntax error or lack its function, and is not checked. {reason}"
        ));
    }
    check::warnings(&outcome).iter().for_each(output::warning);
    Ok(preparation)
}

/// Looks for `flaws`. Unlike `--check`, it refuses only a mistake in the code itself.
fn try_loading(update: &FunctionUpdate<'_, Definition>, flaws: &str) -> Result<Preparation, Error> {
    let (outcome, preparation) = update.check()?;
    if let LoadOutcome::Failed(failure) = &outcome {
        if check::is_in_source(failure) {
            return Err(refusal(failure));
        }
        output::warning(format_args!("the function cannot load: {}", output::clean(&check::failure_summary(failure))));
    }
    if let Some(reason) = outcome.skip_reason() {
        output::warning(format_args!("the function is not checked for {flaws}. {reason}"));
    }
    check::warnings(&outcome).iter().for_each(output::warning);
    Ok(preparation)
}

fn check(update: &FunctionUpdate<'_, Definition>) -> Result<Preparation, Error> {
    if !update.client.build_support()?.checks {
        return Err(unchecked("The host is not Whisp, or only simulates containers."));
    }
    let (outcome, preparation) = update.check()?;
    if let LoadOutcome::Failed(failure) = &outcome {
        return Err(refusal(failure));
    }
    if let Some(reason) = outcome.skip_reason() {
        return Err(unchecked(reason));
    }
    check::warnings(&outcome).iter().for_each(output::warning);
    Ok(preparation)
}

/// Prints the cause.
fn refusal(failure: &LoadFailure) -> Error {
    check::failure_lines(failure).iter().for_each(|line| output::stderr_line(line));
    Error::Failed("the function cannot load, so nothing was stored; --no-check stores it anyway".to_owned())
}

fn unchecked(reason: &str) -> Error {
    Error::Failed(format!("the function cannot be checked, so nothing was stored. {reason} Omit --check to store it."))
}
