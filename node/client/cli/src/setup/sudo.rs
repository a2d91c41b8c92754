//! Acts as the user who ran `sudo whisp setup`, so that root never writes to a path that this user controls.

use std::{
    env,
    ffi::{CStr, OsStr},
    io,
    mem::MaybeUninit,
    os::unix::ffi::OsStrExt,
    path::PathBuf,
    ptr,
};

/// Size of the buffer for the strings of a password database entry.
const MAX_ENTRY: usize = 64 << 10;

/// Under sudo, becomes the user who ran it. Returns the path of that user's properties, or else `path`.
pub(super) fn become_invoker(mut path: Option<PathBuf>) -> io::Result<Option<PathBuf>> {
    if let Some(invoker) = Invoker::find() {
        if env::var_os("WSK_CONFIG_FILE").is_none() {
            path = invoker.home().map(|home| home.join(".wskprops"));
        }
        invoker.assume()?;
    }
    Ok(path)
}

/// The user who ran this command through sudo.
struct Invoker {
    uid: libc::uid_t,
    gid: libc::gid_t,
}

impl Invoker {
    /// `None` also in a root shell or script that sudo started, whose next command will run as root too.
    fn find() -> Option<Self> {
        let id = |name| env::var(name).ok()?.parse().ok();
        let is_direct = env::var("SUDO_COMMAND").ok()?.split(' ').any(|word| word == "setup");
        let invoker = Self { uid: id("SUDO_UID")?, gid: id("SUDO_GID")? };
        (is_direct && rustix::process::geteuid().is_root() && invoker.uid != 0).then_some(invoker)
    }

    /// Irreversibly switches the process to this user.
    fn assume(&self) -> io::Result<()> {
        // SAFETY: the calls take integers and an empty list. libc applies them to every thread.
        let failed = unsafe {
            libc::setgroups(0, ptr::null()) != 0 || libc::setgid(self.gid) != 0 || libc::setuid(self.uid) != 0
        };
        if failed { Err(io::Error::last_os_error()) } else { Ok(()) }
    }

    /// The home directory in the password database, since sudo sets `HOME` to root's.
    fn home(&self) -> Option<PathBuf> {
        let (mut entry, mut found) = (MaybeUninit::<libc::passwd>::uninit(), ptr::null_mut());
        let mut strings: Vec<libc::c_char> = vec![0; MAX_ENTRY];
        // SAFETY: all pointers are valid for the call. If it sets `found`, that points to the initialized `entry`,
        // whose strings are NUL-terminated and lie in `strings`.
        let home = unsafe {
            libc::getpwuid_r(self.uid, entry.as_mut_ptr(), strings.as_mut_ptr(), strings.len(), &mut found);
            CStr::from_ptr(found.as_ref()?.pw_dir.as_ref()?)
        };
        Some(OsStr::from_bytes(home.to_bytes()).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_home_directory_comes_from_the_password_database() {
        let passwd = std::fs::read_to_string("/etc/passwd").unwrap();
        let root = passwd.lines().find(|line| line.starts_with("root:")).unwrap();
        assert_eq!(Invoker { uid: 0, gid: 0 }.home(), root.split(':').nth(5).map(PathBuf::from));
        assert_eq!(Invoker { uid: 3_999_999_999, gid: 0 }.home(), None);
    }
}
