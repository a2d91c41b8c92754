//! Mounts code and host folders into a running sandbox.
//!
//! Init cannot see the host's files, and may have dropped its privileges. So a short-lived thread of the node carries
//! detached mounts into the sandbox's mount namespace. A thread cannot enter a user namespace, so a node without root
//! runs a helper process instead, `whisp sandbox-mount`.

use std::{
    ffi::{CString, OsString},
    fs, io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::fs::{MetadataExt, chown, symlink},
    },
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use rustix::{
    fs::CWD,
    io::Errno,
    mount::{MountFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount, move_mount, open_tree, unmount},
};
use serde::{Deserialize, Serialize};

use crate::{
    control,
    spec::{User, WORK_DIR},
    sys,
};

/// Where mounted code appears. It is not [`WORK_DIR`] itself, because Landlock ignores the rules of a directory that
/// a later mount covers.
pub const CODE_DIR: &str = "/action/1";

/// Where host folders appear, each under its name. The directory must exist in the sandbox.
pub const FOLDERS_DIR: &str = "/whisp/folders";

const HELPER_TIMEOUT: Duration = Duration::from_secs(20);

/// Top-level entries of the code that are also linked from [`WORK_DIR`], which is `$HOME`.
const MAX_LINKS: usize = 256;

/// Overlay options, tried in order. The first set needs the host's root; with it, `chmod` and renaming a directory
/// copy no data.
const OVERLAY_OPTIONS: [&str; 2] = ["redirect_dir=on,metacopy=on", "userxattr"];

/// What to mount at [`CODE_DIR`]. All mounts are nosuid and nodev.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CodeMount {
    /// Host directories, topmost first, read-only under a private writable layer in the scratch space.
    Overlay(Vec<PathBuf>),
    /// A host directory that the payload may fill. It becomes the property of the sandbox's user.
    Writable(PathBuf),
    /// An unpacked image, mounted like an `Overlay`, for [`Sandbox::spawn_in_image`](crate::Sandbox::spawn_in_image).
    Image(PathBuf),
}

/// A directory of the host that one sandbox may read. Mounts below it stay hidden.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FolderMount {
    pub name: String,
    pub path: PathBuf,
    /// The device and inode that the caller has checked. If `path` leads elsewhere by now, the mount fails.
    pub identity: (u64, u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Content {
    Code(CodeMount),
    Folders(Vec<FolderMount>),
}

/// The outcome of a mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Mounted {
    /// The files appear as the sandbox user's own.
    Owned,
    /// The kernel or file system has no ID-mapped mounts, so the files appear as another user's.
    Foreign,
    /// Nothing was mounted, because overlayfs is unavailable for this reason.
    Unsupported(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub content: Content,
    /// The payload's host user, if it is not the node's.
    pub user: Option<User>,
    pub user_namespace: bool,
}

/// Mounts into the sandbox whose mount namespace is `namespace`. Blocks. `program` is the `whisp` binary.
pub(crate) fn mount_into(program: &Path, namespace: BorrowedFd<'_>, request: &Request) -> io::Result<Mounted> {
    if request.user_namespace {
        return run_helper(program, namespace, request);
    }
    std::thread::scope(|scope| {
        // The thread stays in the sandbox's namespace, so it must not be one of a pool.
        let thread = std::thread::Builder::new().name(crate::MOUNT_COMMAND.to_owned());
        let mounting = thread.spawn_scoped(scope, || serve(request, namespace))?;
        mounting.join().map_err(|_| io::Error::other("the mount thread panicked"))?
    })
}

fn run_helper(program: &Path, namespace: BorrowedFd<'_>, request: &Request) -> io::Result<Mounted> {
    let (socket, theirs) = control::pair()?;
    control::set_timeout(socket.as_fd(), HELPER_TIMEOUT)?;
    control::send(socket.as_fd(), request, &[namespace])?;
    let mut helper = Command::new(program)
        .arg(crate::MOUNT_COMMAND)
        .env_clear()
        .current_dir("/")
        .stdin(theirs)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let reply = control::receive::<Result<Mounted, String>>(socket.as_fd());
    if reply.is_err() {
        helper.kill()?;
    }
    let status = helper.wait()?;
    let (reply, _) = reply?.ok_or_else(|| io::Error::other(format!("the mount helper ended with {status}")))?;
    reply.map_err(io::Error::other)
}

/// Entry point of `whisp sandbox-mount`. `main` calls it before starting any thread.
pub fn mount_main() -> ExitCode {
    let stdin = io::stdin();
    let Ok(Some((request, fds))) = control::receive::<Request>(stdin.as_fd()) else { return ExitCode::FAILURE };
    let [namespace] = fds.as_slice() else { return ExitCode::FAILURE };
    let reply = serve(&request, namespace.as_fd()).map_err(|error| error.to_string());
    control::send(stdin.as_fd(), &reply, &[]).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn serve(request: &Request, namespace: BorrowedFd<'_>) -> io::Result<Mounted> {
    sys::isolate_thread()?;
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    if request.user_namespace {
        // Cloning a mount needs privileges over the current mount namespace, so make one that the sandbox's user
        // namespace owns.
        sys::enter(sys::owner_of(namespace)?.as_fd())?;
        sys::unshare_mounts()?;
    }
    match &request.content {
        Content::Code(code) => mount_code(code, request, namespace),
        Content::Folders(folders) => mount_folders(folders, namespace).map(|()| Mounted::Foreign),
    }
}

fn mount_folders(folders: &[FolderMount], namespace: BorrowedFd<'_>) -> io::Result<()> {
    let mut trees = Vec::new();
    for folder in folders {
        let about = |cause: String| io::Error::other(format!("{}: {cause}", folder.path.display()));
        let tree = fs::File::from(read_only(&folder.path, None).map_err(|error| about(error.to_string()))?);
        let found = tree.metadata()?;
        if (found.dev(), found.ino()) != folder.identity {
            return Err(about("it was replaced after its check".to_owned()));
        }
        trees.push(OwnedFd::from(tree));
    }
    sys::enter(namespace)?;
    // The mount points are private, so that no sandbox learns the names of another's folders.
    mount("tmpfs", FOLDERS_DIR, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, Some(c"mode=0755,size=4k"))?;
    for (folder, tree) in folders.iter().zip(&trees) {
        attach(tree, &Path::new(FOLDERS_DIR).join(&folder.name))?;
    }
    sys::make_read_only(Path::new(FOLDERS_DIR), false)
}

fn mount_code(code: &CodeMount, request: &Request, namespace: BorrowedFd<'_>) -> io::Result<Mounted> {
    match code {
        CodeMount::Overlay(layers) => {
            let mut names = Vec::new();
            for layer in layers {
                let entries = fs::read_dir(layer)?.flatten();
                names.extend(entries.map(|entry| entry.file_name()).take(MAX_LINKS - names.len()));
            }
            overlay(layers, &names, request, namespace)
        }
        CodeMount::Image(root) => overlay(std::slice::from_ref(root), &[], request, namespace),
        CodeMount::Writable(directory) => {
            set_owner(directory, request.user)?;
            let tree = detach(directory)?;
            sys::restrict_detached(tree.as_fd(), libc::MOUNT_ATTR_NOEXEC, None)?;
            sys::enter(namespace)?;
            attach(&tree, Path::new(CODE_DIR)).map(|()| Mounted::Owned)
        }
    }
}

/// Mounts `layers`, and links their top-level entries `names` from [`WORK_DIR`].
fn overlay(
    layers: &[PathBuf],
    names: &[OsString],
    request: &Request,
    namespace: BorrowedFd<'_>,
) -> io::Result<Mounted> {
    // Everything that needs the host's files happens before entering the sandbox.
    let mut foreign_to = None;
    for layer in layers {
        let owner = fs::metadata(layer)?.uid();
        foreign_to = foreign_to.or(request.user.filter(|user| user.uid != owner));
    }
    let plain = layers.iter().map(|layer| read_only(layer, None)).collect::<io::Result<Vec<_>>>()?;
    let mapped = foreign_to
        .and_then(|user| layers.iter().map(|layer| read_only(layer, Some(user)).ok()).collect::<Option<Vec<_>>>());
    sys::enter(namespace)?;

    // The overlay covers its own layers, so the payload cannot change them directly.
    let directory = Path::new(CODE_DIR);
    for name in ["upper", "work"] {
        fs::create_dir_all(directory.join(name))?;
    }
    set_owner(&directory.join("upper"), request.user)?;
    let unmapped = if foreign_to.is_some() { Mounted::Foreign } else { Mounted::Owned };
    let options = &OVERLAY_OPTIONS[usize::from(request.user_namespace)..];
    let mut refusal = Errno::INVAL;
    for (trees, outcome) in mapped.map(|trees| (trees, Mounted::Owned)).into_iter().chain([(plain, unmapped)]) {
        match stack(&trees, options)? {
            Ok(()) => return link_entries(names).map(|()| outcome),
            Err(error @ (Errno::NODEV | Errno::INVAL | Errno::PERM | Errno::ACCESS | Errno::OPNOTSUPP)) => {
                refusal = error
            }
            Err(error) => return Err(error.into()),
        }
    }
    fs::remove_dir_all(directory)?;
    Ok(Mounted::Unsupported(refusal.to_string()))
}

/// Mounts an overlay of `trees` at [`CODE_DIR`]. The inner result is that of the last `mount` call.
fn stack(trees: &[OwnedFd], options: &[&str]) -> io::Result<Result<(), Errno>> {
    // The layers are attached in the sandbox only while the overlay is being created, which copies their mounts.
    let lower: Vec<_> = (0..trees.len()).map(|index| format!("{WORK_DIR}/lower{index}")).collect();
    for (tree, path) in trees.iter().zip(&lower) {
        attach(tree, Path::new(path))?;
    }
    let mut mounted = Err(Errno::INVAL);
    for extra in options {
        let data = format!("lowerdir={},upperdir={CODE_DIR}/upper,workdir={CODE_DIR}/work,{extra}", lower.join(":"));
        let data = CString::new(data)?;
        mounted = mount("overlay", CODE_DIR, "overlay", MountFlags::NOSUID | MountFlags::NODEV, Some(data.as_c_str()));
        if mounted.is_ok() {
            break;
        }
    }
    for path in &lower {
        unmount(path.as_str(), UnmountFlags::DETACH)?;
        fs::remove_dir(path)?;
    }
    Ok(mounted)
}

/// Makes `/action/NAME` and `~/NAME` lead to the code's top-level entries.
fn link_entries(names: &[OsString]) -> io::Result<()> {
    for name in names {
        match symlink(Path::new(CODE_DIR).join(name), Path::new(WORK_DIR).join(name)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// A detached read-only mount of `layer`. With `user`, the layer's owner appears as that user.
fn read_only(layer: &Path, user: Option<User>) -> io::Result<OwnedFd> {
    let tree = detach(layer)?;
    let owner = fs::metadata(layer)?;
    let map = |user: User| {
        sys::user_namespace(&format!("{} {} 1", owner.uid(), user.uid), &format!("{} {} 1", owner.gid(), user.gid))
    };
    let id_map = user.map(map).transpose()?;
    sys::restrict_detached(tree.as_fd(), libc::MOUNT_ATTR_RDONLY, id_map.as_ref().map(AsFd::as_fd))?;
    Ok(tree)
}

fn detach(directory: &Path) -> io::Result<OwnedFd> {
    Ok(open_tree(CWD, directory, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?)
}

fn attach(tree: &OwnedFd, mount_point: &Path) -> io::Result<()> {
    fs::create_dir(mount_point)?;
    Ok(move_mount(tree, "", CWD, mount_point, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?)
}

fn set_owner(path: &Path, user: Option<User>) -> io::Result<()> {
    user.map_or(Ok(()), |user| chown(path, Some(user.uid), Some(user.gid)))
}
