//! Notices changes to the files that a project depends on.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::mpsc::{self, Receiver, SyncSender},
    time::{Duration, Instant},
};

use notify::{Config, Event, EventKindMask, PollWatcher, RecommendedWatcher, RecursiveMode, Watcher};

/// A save is often several operations, such as rename, create and write. It counts as finished after this much silence.
const QUIET: Duration = Duration::from_millis(20);
/// A file that is written continuously delays a deployment by no more than this.
const MAX_DEBOUNCE: Duration = Duration::from_millis(400);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// inotify, FSEvents or `ReadDirectoryChangesW`.
    Events,
    /// Compares modification times, which also works on network file systems.
    Polling,
}

pub(super) struct Watch {
    method: Method,
    watcher: Option<Box<dyn Watcher>>,
    sender: SyncSender<()>,
    changes: Receiver<()>,
}

impl Watch {
    pub fn new(method: Method) -> Self {
        let (sender, changes) = mpsc::sync_channel(1);
        Self { method, watcher: None, sender, changes }
    }

    /// Watches `paths`, absolute files and folders that need not exist, in place of the previous ones. Call it after every
    /// change, because a replaced directory loses its watch. Returns a warning if it had to switch to polling.
    pub fn set(&mut self, paths: &[PathBuf]) -> notify::Result<Option<String>> {
        // Saving the target of a symbolic link causes no event in the link's directory.
        let targets = paths.iter().filter_map(|path| whisp_client::platform::canonicalize(path).ok());
        let paths: BTreeSet<PathBuf> = paths.iter().cloned().chain(targets).collect();
        let mut warning = None;
        let watcher = match self.start(&paths) {
            Err(error) if self.method == Method::Events => {
                warning = Some(format!("cannot watch the project's files ({error}); polling them instead"));
                self.method = Method::Polling;
                self.start(&paths)?
            }
            started => started?,
        };
        self.watcher = Some(watcher);
        Ok(warning)
    }

    /// Waits up to `timeout` for a change, and then for the save to finish.
    pub fn changed(&self, timeout: Duration) -> bool {
        if self.changes.recv_timeout(timeout).is_err() {
            return false;
        }
        let deadline = Instant::now() + MAX_DEBOUNCE;
        while Instant::now() < deadline && self.changes.recv_timeout(QUIET).is_ok() {}
        true
    }

    fn start(&self, paths: &BTreeSet<PathBuf>) -> notify::Result<Box<dyn Watcher>> {
        let (sender, wanted) = (self.sender.clone(), paths.clone());
        let handler = move |event: notify::Result<Event>| {
            if event.is_ok_and(|event| concerns(&event, &wanted)) {
                // A full channel already holds a change.
                let _ = sender.try_send(());
            }
        };
        // Without the mask, reading the files for a deployment would count as a change.
        let config = Config::default().with_event_kinds(EventKindMask::CORE).with_poll_interval(POLL_INTERVAL);
        let mut watcher: Box<dyn Watcher> = match self.method {
            Method::Events => Box::new(RecommendedWatcher::new(handler, config)?),
            Method::Polling => Box::new(PollWatcher::new(handler, config)?),
        };
        for (directory, mode) in directories(paths) {
            match watcher.watch(directory, mode) {
                // Its removal has been reported already, by the watch that this one replaces.
                Err(_) if !directory.exists() => {}
                watched => watched?,
            }
        }
        Ok(watcher)
    }
}

/// Whether `event` is about a path, something in it, or a directory that leads to it.
fn concerns(event: &Event, paths: &BTreeSet<PathBuf>) -> bool {
    let inside = |changed: &Path| changed.ancestors().any(|ancestor| paths.contains(ancestor));
    // Polling reports a directory as modified whenever any file appears in it.
    let is_structural = !matches!(event.kind, notify::EventKind::Modify(notify::event::ModifyKind::Metadata(_)));
    let leads_to = |changed: &Path| is_structural && paths.iter().any(|path| path.starts_with(changed));
    event.need_rescan() || event.paths.iter().any(|changed| inside(changed) || leads_to(changed))
}

/// The directories to watch. A file is watched through its directory, because editors save by replacing the file.
fn directories(paths: &BTreeSet<PathBuf>) -> BTreeMap<&Path, RecursiveMode> {
    let folders: Vec<&Path> = paths.iter().map(PathBuf::as_path).filter(|path| path.is_dir()).collect();
    let parents = paths.iter().filter_map(|path| path.ancestors().skip(1).find(|parent| parent.is_dir()));
    let mut directories: BTreeMap<_, _> = parents.map(|parent| (parent, RecursiveMode::NonRecursive)).collect();
    directories.extend(folders.iter().map(|folder| (*folder, RecursiveMode::Recursive)));
    directories
        .retain(|directory, _| !folders.iter().any(|folder| directory != folder && directory.starts_with(folder)));
    directories
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;

    use notify::{
        EventKind,
        event::{CreateKind, ModifyKind},
    };

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn only_events_on_the_way_to_a_dependency_count() {
        let paths = BTreeSet::from(["/p/manifest.yaml".into(), "/p/src/folder".into()]);
        for (changed, expected) in [
            ("/p/manifest.yaml", true),
            ("/p/src", true),
            ("/p/src/folder/lib/new.js", true),
            ("/p/.manifest.yaml.swp", false),
            ("/p/dev.log", false),
            ("/p/src/folder2", false),
        ] {
            for kind in [EventKind::Create(CreateKind::Any), EventKind::Modify(ModifyKind::Any)] {
                assert_eq!(concerns(&Event::new(kind).add_path(changed.into()), &paths), expected, "{changed}");
            }
        }
    }

    #[test]
    fn every_way_of_saving_is_noticed() {
        type Edit = fn(&Path) -> std::io::Result<()>;
        let edits: [(&str, Edit); 5] = [
            ("a.js", |root| {
                fs::write(root.join("new"), "2").and_then(|()| fs::rename(root.join("new"), root.join("a.js")))
            }),
            ("link.js", |root| fs::write(root.join("elsewhere/target.js"), "2")),
            ("missing/deep/b.js", |root| fs::create_dir(root.join("missing"))),
            ("folder", |root| fs::write(root.join("folder/lib/new.js"), "2")),
            ("folder/lib/c.js", |root| fs::remove_dir_all(root.join("folder"))),
        ];
        for method in [Method::Events, Method::Polling] {
            for (dependency, edit) in edits {
                let directory = tempfile::tempdir().unwrap();
                let root = directory.path();
                for file in ["a.js", "elsewhere/target.js", "folder/lib/c.js"].map(|file| root.join(file)) {
                    fs::create_dir_all(file.parent().unwrap()).unwrap();
                    // Polling cannot tell two writes within one tick of the kernel's clock apart.
                    fs::File::create(file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
                }
                std::os::unix::fs::symlink("elsewhere/target.js", root.join("link.js")).unwrap();
                let mut watch = Watch::new(method);
                watch.set(&[root.join(dependency)]).unwrap();
                edit(root).unwrap();
                assert!(watch.changed(LONG), "{dependency} by {method:?}");
            }
        }
    }
}
