//! The loop of `whisp dev`: deploys after each change, and prints activations and the node's problems in between.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use protocol::app::processes::RELEASE;
use serde_json::json;
use whisp_client::{
    Client,
    commands::logs::{Activation, Follower, LiveLogs},
    output, secrets,
};

use super::{
    apps::{self, StartedWorkers},
    env_files::{self, LocalProject},
    inspect::Inspector,
    libraries,
    node::Node,
    watch::Watch,
};
use crate::{Change, Deployer, Error, ProjectFiles};

/// The interval between requests for new activations. A change to a file ends the wait early.
const LOG_POLL: Duration = Duration::from_millis(150);
/// Ends the reloading of a manifest whose list of files never settles.
const MAX_LOADS: usize = 5;

pub(super) struct Session<'a> {
    client: Client,
    deployer: Deployer,
    files: &'a ProjectFiles,
    /// The manifest's.
    directory: &'a Path,
    watch: Watch,
    /// What the last load read or looked for.
    paths: Vec<PathBuf>,
    inspector: Option<Inspector>,
    /// The URLs and warnings of the last deployment, which are not printed again.
    shown: Vec<String>,
    /// Whether the last deployment failed.
    is_broken: bool,
    /// The secrets that existed before the last deployment.
    secrets: BTreeSet<String>,
    /// The secrets that were set from `.env`. Setting one again would replace its containers.
    imported_secrets: BTreeMap<String, String>,
    workers: StartedWorkers,
}

impl<'a> Session<'a> {
    pub fn new(
        client: Client,
        files: &'a ProjectFiles,
        directory: &'a Path,
        watch: Watch,
        inspector: Option<Inspector>,
    ) -> Self {
        let deployer = Deployer::new(client.clone());
        Self {
            client,
            deployer,
            files,
            directory,
            watch,
            paths: Vec::new(),
            inspector,
            shown: Vec::new(),
            is_broken: false,
            secrets: BTreeSet::new(),
            imported_secrets: BTreeMap::new(),
            workers: StartedWorkers::default(),
        }
    }

    /// Runs until the node stops.
    pub fn run(&mut self, node: &mut Node) -> Result<(), Error> {
        let mut follower = Follower::from_now(&self.client, None)?;
        // A deployment prints the output of its release command itself.
        let mut live = LiveLogs::from_now().without_process(RELEASE);
        let mut has_changed = true;
        let mut is_failing = false;
        while !node.is_stopping() {
            if has_changed {
                self.redeploy(node)?;
            }
            match self.print_logs(&mut follower, &mut live) {
                Ok(()) => is_failing = false,
                Err(closed @ whisp_client::Error::OutputClosed) => return Err(closed.into()),
                // If the node has died, the check below says so.
                Err(error) if matches!(error.root(), whisp_client::Error::Unreachable(_)) => {}
                Err(error) if !std::mem::replace(&mut is_failing, true) && !node.is_stopping() => {
                    output::warning(error)
                }
                Err(_) => {}
            }
            node.check()?;
            has_changed = self.watch.changed(LOG_POLL) || self.is_broken && self.refresh_secrets();
        }
        Ok(())
    }

    /// Returns whether a secret was added or removed, which may have repaired a failed deployment.
    fn refresh_secrets(&mut self) -> bool {
        // The next deployment or poll of the logs reports a node that does not answer.
        secrets::names(&self.client).is_ok_and(|names| std::mem::replace(&mut self.secrets, names) != self.secrets)
    }

    /// Reports a failed deployment and carries on, so that the user can fix the cause.
    fn redeploy(&mut self, node: &Node) -> Result<(), Error> {
        let began = Instant::now();
        self.refresh_secrets();
        match self.load()?.and_then(|project| self.deploy(project, began)) {
            Ok(()) => self.is_broken = false,
            Err(closed @ Error::Client(whisp_client::Error::OutputClosed)) => return Err(closed),
            Err(_) if node.is_stopping() => {}
            Err(error) => {
                self.is_broken = true;
                error.report();
                output::stderr_line("Waiting for a fix. What was deployed before keeps running.");
            }
        }
        Ok(())
    }

    /// Reads the project while all its files are watched, so that no save is missed. The outer error is fatal.
    fn load(&mut self) -> Result<Result<LocalProject, Error>, Error> {
        let mut loads = 0;
        loop {
            let cannot_watch = |error| Error::Failed(format!("cannot watch the project's files: {error}"));
            if let Some(warning) = self.watch.set(&self.paths).map_err(cannot_watch)? {
                output::warning(warning);
            }
            let (project, paths) = env_files::load(self.files, self.directory);
            loads += 1;
            if paths == self.paths || loads == MAX_LOADS {
                return Ok(project);
            }
            self.paths = paths;
        }
    }

    fn import_secrets(&mut self, values: BTreeMap<String, String>) -> Result<(), Error> {
        for (name, value) in values {
            if self.imported_secrets.get(&name) != Some(&value) {
                let stored = self.client.put(&secrets::route().join(&name), &json!({ "value": value }));
                stored.map_err(|error| error.context(format_args!("cannot set the secret {name} from .env")))?;
                output::line(&format!("set secret {name} from .env"))?;
                self.secrets.insert(name.clone());
                self.imported_secrets.insert(name, value);
            }
        }
        Ok(())
    }

    fn deploy(&mut self, local: LocalProject, began: Instant) -> Result<(), Error> {
        let LocalProject { mut project, secrets, warnings: file_warnings } = local;
        // They come first, because a missing variable may fail the deployment.
        file_warnings.iter().filter(|warning| !self.shown.contains(warning)).for_each(output::warning);
        self.import_secrets(secrets)?;
        if let Some(Err(error)) = self.inspector.as_mut().map(|inspector| inspector.prepare(&mut project)) {
            output::warning(error);
        }
        apps::adapt(&mut project);
        let mut changes = Vec::new();
        let report = self.deployer.deploy(&project, &mut |change: &Change| changes.push(change.clone()));
        // Changes are reported even if a later one failed.
        for change in &changes {
            output::line(&output::clean(&change.to_string()))?;
        }
        if let Some(inspector) = &mut self.inspector
            && changes.iter().any(|change| inspector.depends_on(&change.name))
        {
            inspector.open(&self.client)?;
        }
        let report = report?;

        let mut warnings: Vec<String> =
            project.warnings().iter().map(ToString::to_string).chain(report.warnings).collect();
        warnings.extend(self.workers.start_new(&self.client, &project));
        let urls: Vec<String> = report.urls.iter().map(|it| format!("  {}  {}", it.name, it.url)).collect();
        let is_new = |line: &&String| !self.shown.contains(line);
        warnings.iter().filter(is_new).for_each(output::warning);
        urls.iter().filter(is_new).try_for_each(|line| output::line(&output::clean(line)))?;
        self.shown = [file_warnings, warnings, urls].concat();
        if !changes.is_empty() || self.is_broken {
            output::ok(format_args!("deployed {} in {}ms", output::bold(project.name()), began.elapsed().as_millis()))?;
        }
        Ok(())
    }

    fn print_logs(&mut self, follower: &mut Follower, live: &mut LiveLogs) -> Result<(), whisp_client::Error> {
        live.poll(&self.client)?;
        let inspector = &mut self.inspector;
        follower.poll(&self.client, |activation: &Activation| {
            let result = activation.response.result.as_ref().map_or("", |result| result.get());
            if let Some(inspector) = inspector
                && inspector.observe(&activation.activation_id, result)?
            {
                return Ok(());
            }
            live.print(activation)?;
            let mut texts = activation.logs.iter().map(String::as_str).chain([result]);
            if !activation.response.success && texts.any(|text| text.contains(libraries::MISSING)) {
                output::warning(
                    "to get the stock libraries on this node, restart with `whisp dev --install-libraries`",
                );
            }
            Ok(())
        })?;
        inspector.as_mut().map_or(Ok(()), |inspector| inspector.keep_open(&self.client))
    }
}
