//! What a session does only on the throwaway node: `.env` files, the debugger, workers and the node's own log.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use whisp_client::{
    commands::logs::{Activation, LiveLogs},
    launcher_output::lacks_stock_library,
    output,
};

use super::{
    apps::{self, StartedWorkers},
    env_files,
    inspect::Inspector,
    node::Node,
};
use crate::{
    Deployer, Error, Project, ProjectFiles, Report,
    dev::session::{LoadedProject, Target},
    host::Host,
};

const INSTALL_LIBRARIES: &str = "to get the stock libraries on this node, restart with `whisp dev --install-libraries`";

pub(super) struct LocalTarget<'a> {
    node: &'a mut Node,
    files: &'a ProjectFiles,
    /// The manifest's.
    directory: &'a Path,
    inspector: Option<Inspector>,
    workers: StartedWorkers,
    /// Whether the last poll of the logs failed.
    is_failing: bool,
}

impl<'a> LocalTarget<'a> {
    pub fn new(node: &'a mut Node, files: &'a ProjectFiles, directory: &'a Path, inspector: Option<Inspector>) -> Self {
        Self { node, files, directory, inspector, workers: StartedWorkers::default(), is_failing: false }
    }
}

impl Target for LocalTarget<'_> {
    const LOG_POLL: Duration = Duration::from_millis(150);

    fn load(&self) -> (Result<LoadedProject, Error>, Vec<PathBuf>) {
        env_files::load(self.files, self.directory)
    }

    fn deploy(&mut self, host: &Host, deployer: &mut Deployer, project: &mut Project) -> Result<Report, Error> {
        if let Some(Err(error)) = self.inspector.as_mut().map(|inspector| inspector.prepare(project)) {
            output::warning(error);
        }
        apps::adapt(project);
        let (mut changed, mut printed) = (Vec::<String>::new(), Ok(()));
        let report = deployer.deploy_to(host, project, &mut |change, lines| {
            changed.push(change.name.clone());
            printed = lines.iter().try_for_each(|line| output::line(&output::clean(&line.to_string())));
        });
        printed?;
        if report.as_ref().is_err_and(|error| lacks_stock_library(&error.to_string())) {
            output::warning(INSTALL_LIBRARIES);
        }
        if let Some(inspector) = &mut self.inspector
            && changed.iter().any(|name| inspector.depends_on(name))
        {
            inspector.open(&host.client)?;
        }
        let mut report = report?;
        report.warnings.extend(self.workers.start_new(&host.client, project));
        Ok(report)
    }

    fn print(&mut self, live: &mut LiveLogs, activation: &Activation) -> Result<(), whisp_client::Error> {
        let result = activation.response.result.as_ref().map_or("", |result| result.get());
        if let Some(inspector) = &mut self.inspector
            && inspector.observe(&activation.activation_id, result)?
        {
            return Ok(());
        }
        // The node's line for the request says all that the record of an app's own response would.
        if activation.is_response_of_app() {
            return Ok(());
        }
        live.print(activation)?;
        let mut texts = activation.logs.iter().map(String::as_str).chain([result]);
        if !activation.response.success && texts.any(lacks_stock_library) {
            output::warning(INSTALL_LIBRARIES);
        }
        Ok(())
    }

    fn check(&mut self, host: &Host, polled: Result<(), whisp_client::Error>) -> Result<(), Error> {
        let inspector = self.inspector.as_mut();
        match polled.and_then(|()| inspector.map_or(Ok(()), |inspector| inspector.keep_open(&host.client))) {
            Ok(()) => self.is_failing = false,
            Err(closed @ whisp_client::Error::OutputClosed) => return Err(closed.into()),
            // If the node has died, the check below says so.
            Err(error) if matches!(error.root(), whisp_client::Error::Unreachable(_)) => {}
            Err(error) if !std::mem::replace(&mut self.is_failing, true) && !self.is_stopping() => {
                output::warning(error)
            }
            Err(_) => {}
        }
        self.node.check()
    }

    fn is_stopping(&self) -> bool {
        self.node.is_stopping()
    }
}
