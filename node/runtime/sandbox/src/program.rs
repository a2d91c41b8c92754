//! A command line and its environment, ready for `execve`.

use std::{
    collections::BTreeMap,
    ffi::{CString, NulError},
    io,
};

use crate::spawn_options::DirectCommand;

pub(crate) struct Program {
    /// Where to look for the executable, in order.
    paths: Vec<CString>,
    argv: Vec<CString>,
    env: Vec<CString>,
}

impl Program {
    /// Like a shell, it searches `PATH` for a bare name.
    pub(crate) fn new(argv: &[String], env: &[(String, String)]) -> Result<Self, NulError> {
        let name = argv.first().map_or("", String::as_str);
        let paths = match env.iter().find(|(variable, _)| variable == "PATH") {
            Some((_, path)) if !name.contains('/') => {
                path.split(':').filter(|entry| !entry.is_empty()).map(|entry| format!("{entry}/{name}")).collect()
            }
            _ => vec![name.to_owned()],
        };
        Ok(Self {
            paths: c_strings(paths)?,
            argv: c_strings(argv.iter().cloned())?,
            env: c_strings(env.iter().map(|(name, value)| format!("{name}={value}")))?,
        })
    }

    pub(crate) fn direct(command: &DirectCommand, inherited: &[(String, String)]) -> Result<Self, NulError> {
        let env: BTreeMap<String, String> = inherited.iter().chain(&command.env).cloned().collect();
        Self::new(&command.argv, &Vec::from_iter(env))
    }

    /// Replaces this process, or returns why it could not.
    pub(crate) fn execute(&self) -> io::Error {
        let (argv, env) = (pointers(&self.argv), pointers(&self.env));
        let mut error = io::Error::from_raw_os_error(libc::ENOENT);
        for path in &self.paths {
            // SAFETY: both arrays end with null and point to texts that live until the process is replaced.
            unsafe { libc::execve(path.as_ptr(), argv.as_ptr(), env.as_ptr()) };
            let latest = io::Error::last_os_error();
            // A shell would run this file as a script, rather than a later one of the same name.
            if latest.raw_os_error() == Some(libc::ENOEXEC) {
                return latest;
            }
            // A program that exists but cannot run explains more than those that are missing.
            if error.kind() == io::ErrorKind::NotFound {
                error = latest;
            }
        }
        error
    }
}

fn c_strings(texts: impl IntoIterator<Item = String>) -> Result<Vec<CString>, NulError> {
    texts.into_iter().map(CString::new).collect()
}

fn pointers(texts: &[CString]) -> Vec<*const libc::c_char> {
    texts.iter().map(|text| text.as_ptr()).chain([std::ptr::null()]).collect()
}
