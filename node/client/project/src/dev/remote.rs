//! `whisp dev --remote`: deploys every save to the user's host, with the inputs that `whisp deploy` would use.
//!
//! The host outlives the session and may serve others. So the user must name the namespace, no `.env` file is read, and
//! only what the session has created is ever deleted.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use whisp_client::{Error as ClientError, destination::Destination, output};
use whisp_plan::shell;

use super::{
    Arguments,
    session::{LoadedProject, Session, Target},
    signals,
};
use crate::{
    Change, Deployer, EntityKind, Error, Operation, Project, ProjectFiles, Report,
    app::{rollout, stopped_workers},
    bundle::processes,
    deploy::namespace_problems,
    host::Host,
    manifest::Purpose,
    project::{Entity, Id},
};

const ENV_FILE_UNUSED: &str = ".env is not read with --remote; \
    set the host's values with `whisp secret set`, `whisp app env set` or --param";
const INTERRUPTED: &str = "a deployment was interrupted, so some of its changes may be missing; \
    the host still rolls out a version that it has received";

struct RemoteTarget {
    files: ProjectFiles,
    /// The entities that did not exist before this session.
    created: BTreeSet<Id>,
    /// Read by the handler of Ctrl-C.
    is_deploying: Arc<AtomicBool>,
    /// Whether the last poll of the logs failed.
    is_failing: bool,
}

/// `namespace` is empty if the user has named none.
pub(super) fn run(arguments: &Arguments, namespace: &str) -> Result<(), Error> {
    let (files, directory) = arguments.files.or_app()?;
    let connection = match files.read(Purpose::ListFiles, &mut Vec::new()) {
        Ok(reading) => reading.project.stage.select(&arguments.connection)?,
        Err(error) if files.stage.is_some() => return Err(error),
        // The session reports it, and waits for a fix.
        Err(_) => arguments.connection.clone(),
    };
    let host = Host::open(&connection)?;
    check_namespace(&host, namespace)?;

    let exit_message = exit_message(&host, &files);
    let is_deploying = Arc::new(AtomicBool::new(false));
    exit_on_stop(exit_message.clone(), Arc::clone(&is_deploying))?;
    print_banner(&host)?;
    if directory.join(".env").is_file() {
        output::warning(ENV_FILE_UNUSED);
    }

    let target = RemoteTarget { files, created: BTreeSet::new(), is_deploying, is_failing: false };
    let ended = Session::new(host, target, arguments).run();
    output::stderr_line(&exit_message);
    ended
}

fn check_namespace(host: &Host, named: &str) -> Result<(), ClientError> {
    let (actual, url) = (&host.namespace, host.client.host());
    if named == actual.as_str() {
        return Ok(());
    }
    let key = format!("the key is for the namespace `{actual}` on {url}");
    Err(ClientError::Usage(if named.is_empty() {
        let command = format!("whisp dev --remote {}", shell::quote(actual));
        format!("{key}, where every save would replace what is deployed; to confirm that, run `{command}`")
    } else {
        format!("{key}, not for `{named}`, so nothing was changed; select another key with --auth or WSK_CONFIG_FILE")
    }))
}

fn print_banner(host: &Host) -> Result<(), ClientError> {
    output::line(&format!("{}       {}", output::bold("Host"), output::clean(host.client.host())))?;
    output::line(&format!("{}  {}", output::bold("Namespace"), output::clean(&host.namespace)))?;
    output::line("Save a file to redeploy. Ctrl-C stops watching and leaves the project deployed.\n")
}

fn exit_message(host: &Host, files: &ProjectFiles) -> String {
    let (namespace, url) = (&host.namespace, host.client.host());
    let removal = if files.manifest_path().is_ok() { "whisp undeploy" } else { "whisp app delete NAME" };
    // Without the same flags, that command could reach the user's default host.
    let text = format!(
        "What was deployed keeps running in namespace {namespace} on {url}. \
         To remove it, run `{removal}` with the same host and key."
    );
    output::clean(&text).into_owned()
}

/// The main thread may be waiting for a long build, and has nothing to clean up.
fn exit_on_stop(exit_message: String, is_deploying: Arc<AtomicBool>) -> Result<(), Error> {
    signals::on_stop(move || {
        let is_interrupted = is_deploying.load(Ordering::SeqCst);
        if is_interrupted {
            output::warning(INTERRUPTED);
        }
        output::stderr_line(&exit_message);
        std::process::exit(if is_interrupted { signals::INTERRUPTED } else { 0 });
    })
    .map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")))
}

impl Target for RemoteTarget {
    const LOG_POLL: Duration = Duration::from_millis(500);

    fn load(&self) -> (Result<LoadedProject, Error>, Vec<PathBuf>) {
        let (project, paths) = self.files.load_watched();
        (project.map(|project| LoadedProject { project, secrets: BTreeMap::new(), warnings: Vec::new() }), paths)
    }

    fn deploy(&mut self, host: &Host, deployer: &mut Deployer, project: &mut Project) -> Result<Report, Error> {
        project.stage.check(&Destination::of_client(&host.client)?)?;
        let problems = namespace_problems(host, project);
        if !problems.is_empty() {
            return Err(Error::invalid(problems));
        }
        let apps: Vec<&Entity> = project.entities.iter().filter(|entity| entity.app().is_some()).collect();
        for app in &apps {
            rollout::wait_for_earlier(host, &app.name)?;
        }
        let mut kept = deployer.keep_dropped(project, &self.created);
        // Removing its schedule is a change of the function, which every deployment makes.
        kept.retain(|(_, name)| !crate::function_schedule::belongs_to(project, name));
        for (_, name) in kept {
            output::warning(format_args!("{name} left the project, but is not deleted: this run did not create it"));
        }

        self.is_deploying.store(true, Ordering::SeqCst);
        let report = deployer.deploy_to(host, project, &mut |change, lines| {
            self.record(change);
            // A closed pipe must not leave the deployment half done. The summary notices it.
            let _ = lines.iter().try_for_each(|line| output::line(&output::clean(&line.to_string())));
        });
        self.is_deploying.store(false, Ordering::SeqCst);
        let report = report?;

        for app in apps.iter().filter(|app| report.changes.iter().any(|it| it.name == app.name)) {
            stopped_workers::note(host, &app.name, &processes::of(&app.annotations));
        }
        Ok(report)
    }

    fn is_outage(&self, host: &Host, error: &ClientError) -> bool {
        match error.status() {
            Some(429 | 503 | 504) => true,
            // From a proxy without its host, or from a failed rollout, whose release command must not run again.
            Some(502) => host.client.namespace_and_role().is_err(),
            _ => matches!(error.root(), ClientError::Unreachable(_)),
        }
    }

    fn check(&mut self, _host: &Host, polled: Result<(), ClientError>) -> Result<(), Error> {
        let was_failing = std::mem::replace(&mut self.is_failing, polled.is_err());
        match polled {
            Ok(()) if was_failing => output::stderr_line("The host answers again."),
            Err(closed @ ClientError::OutputClosed) => return Err(closed.into()),
            Err(refused) if matches!(refused.status(), Some(401 | 403)) => return Err(refused.into()),
            Err(error) if !was_failing => output::warning(format_args!("{error}; retrying")),
            Ok(()) | Err(_) => {}
        }
        Ok(())
    }
}

impl RemoteTarget {
    fn record(&mut self, change: &Change) {
        // A new feed may belong to a trigger that existed.
        if change.entity == EntityKind::Feed {
            return;
        }
        let id: Id = (change.entity.collection(), change.name.clone());
        match change.operation {
            Operation::Create => {
                self.created.insert(id);
            }
            Operation::Delete => {
                self.created.remove(&id);
            }
            Operation::Update => {}
        }
    }
}
