//! Executes the steps of a plan.

use std::{
    io::{self, Write},
    os::unix::process::ExitStatusExt,
    process::{Command, Stdio},
};

use whisp_plan::{BuildPlan, BuildStep, StepOperation, shell::WARNING_PREFIX};

use crate::{
    CACHE_DIR, StepEnvironment, Workspace,
    environment::{Variables, expand},
    files,
};

/// The node's own scripts, whose command lines would tell a user nothing, and what an error calls them.
const OWN_STEPS: [(&str, &str); 2] = [
    ("$WHISP_LAUNCHERS/build-typescript.js", "the compilation with esbuild"),
    ("$WHISP_LAUNCHERS/python_install.py", "the installation of Python packages"),
];
/// The control sequence with which a step ends the last line of the previous one, if that has no line break.
pub const NEXT_LINE: &str = "\x1b[E";
/// Characters of a command that the output and an error show.
const MAX_SHOWN: usize = 300;

pub(crate) struct Executor<'a> {
    workspace: &'a Workspace,
    variables: Variables,
}

impl<'a> Executor<'a> {
    pub fn new(workspace: &'a Workspace, plan: &BuildPlan, environment: &StepEnvironment) -> io::Result<Self> {
        Ok(Self { workspace, variables: environment.prepare(workspace, plan)? })
    }

    /// Stops at the first step that fails.
    pub fn run(&self, steps: &[BuildStep]) -> io::Result<()> {
        steps.iter().try_for_each(|step| self.execute(&step.operation))
    }

    fn execute(&self, operation: &StepOperation) -> io::Result<()> {
        let root = &self.workspace.project;
        match operation {
            StepOperation::Run { command, dir, env } => self.shell(command, dir, env),
            StepOperation::Write { path, text, executable } => {
                files::write(&files::inside(root, path)?, text.as_bytes(), if *executable { 0o755 } else { 0o644 })
            }
            StepOperation::Remove { paths } => {
                paths.iter().try_for_each(|path| files::remove(&files::inside(root, path)?))
            }
            StepOperation::KeepOnly { paths } => {
                let kept = paths.iter().map(String::as_str).chain([CACHE_DIR]).map(files::relative);
                files::keep_only(root, &kept.collect::<io::Result<Vec<_>>>()?)
            }
            StepOperation::Expect { path, .. } if files::inside(root, path)?.exists() => Ok(()),
            StepOperation::Expect { message, .. } => Err(io::Error::other(message.clone())),
        }
    }

    fn shell(&self, command: &str, dir: &str, env: &Variables) -> io::Result<()> {
        let shown = abbreviate(command);
        writeln!(io::stdout(), "{NEXT_LINE}$ {shown}")?;
        let directory = files::inside(&self.workspace.project, dir)?;
        let status = Command::new("/bin/sh")
            .args(["-c", command])
            .current_dir(&directory)
            .env_clear()
            .envs(&self.variables)
            .envs(expand(env, self.workspace))
            .env("PWD", &directory)
            .stdin(Stdio::null())
            // This program's stderr is for the cause of a failure.
            .stderr(io::stdout())
            .status()
            .map_err(|error| io::Error::other(format!("`{shown}` did not start in `{dir}`: {error}")))?;
        let own_step = OWN_STEPS.iter().find(|(script, _)| command.contains(script));
        let step = own_step.map_or_else(|| format!("`{shown}`"), |(_, name)| (*name).to_owned());
        match status.code() {
            Some(0) => Ok(()),
            Some(code) => Err(io::Error::other(format!("{step} failed with exit code {code}"))),
            None => Err(io::Error::other(format!("{step} failed with signal {}", status.signal().unwrap_or(0)))),
        }
    }
}

/// The start of the first line. It ends before a warning that the command may print, which the node would report.
fn abbreviate(command: &str) -> String {
    let command = command.trim();
    let shown = command.split_once(WARNING_PREFIX).map_or(command, |(start, _)| start.trim_end_matches(" || echo '"));
    let start: String = shown.chars().take_while(|character| *character != '\n').take(MAX_SHOWN).collect();
    if start.len() < command.len() { format!("{start} ...") } else { start }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_command_lacks_the_warning_of_its_failure() {
        assert_eq!(abbreviate("make || echo 'whisp: warning: it failed'"), "make ...");
        assert_eq!(abbreviate("make || echo 'no'"), "make || echo 'no'");
    }
}
