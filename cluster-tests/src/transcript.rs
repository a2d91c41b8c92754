//! Follows a Markdown page as its reader would, and checks the output that it shows.
//!
//! | Code block | Meaning |
//! | --- | --- |
//! | `console` | Each `$ ` line is run by bash, and must print the lines below it. It must succeed unless they report an error |
//! | `sh` | Each command must succeed. [`Reader::follow`] leaves them out, because a page may install software with them |
//! | `LANGUAGE title="PATH"` | The reader saves this file |
//! | `text title="whisp dev"` | The running server prints these lines next, possibly among others |
//! | Any other | Ignored |
//!
//! `whisp dev` and `whisp start` replace the previous server and keep running, and the reader continues in a new
//! terminal. `whisp logs -f` runs until it has printed the lines shown, in any order. A line `...` stands for any lines.
//! Times, durations, IDs and ports may differ from the page's.
//!
//! A command that ends in `&` becomes a job, which later commands call `%1`, `%2` and so on.

mod steps;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
};

use rustix::process::Signal;
use tempfile::TempDir;

pub use self::steps::{Step, StepKind, steps};
use crate::background::Background;

const SERVER_TITLE: &str = "whisp dev";
const ANY_LINES: &str = "...";

/// A reader with an empty home directory, and `whisp` on the `PATH`.
pub struct Reader {
    server: Option<Background>,
    /// How many lines of the server's output the page has passed.
    server_lines: usize,
    /// The commands that were started with `&`, in order.
    jobs: Vec<Background>,
    /// The variables of a new terminal, and those of the current one. `PWD` is the working directory.
    login: BTreeMap<String, String>,
    terminal: BTreeMap<String, String>,
    /// Text on the page, and what stands in its place in this test.
    replacements: Vec<(String, String)>,
    /// The command that runs its arguments on the reader's machine. Empty for this machine.
    launcher: Vec<String>,
    directory: TempDir,
}

impl Reader {
    /// # Panics
    /// If the directories cannot be created.
    pub fn new(program: &Path) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [bin, home, temporary] = ["bin", "home", "tmp"].map(|name| {
            let path = directory.path().join(name);
            fs::create_dir(&path).expect("a directory can be created");
            path.display().to_string()
        });
        std::os::unix::fs::symlink(program, format!("{bin}/whisp")).expect("a link can be created");
        let path = format!("{bin}:{}", std::env::var("PATH").unwrap_or_default());
        let login = [("PATH", path), ("PWD", home.clone()), ("HOME", home.clone()), ("TMPDIR", temporary.clone())];
        let login = BTreeMap::from(login.map(|(name, value)| (name.to_owned(), value)));
        let replacements = vec![("/tmp/".to_owned(), format!("{temporary}/")), ("/home/you".to_owned(), home)];
        Self {
            server: None,
            server_lines: 0,
            jobs: Vec::new(),
            terminal: login.clone(),
            login,
            replacements,
            launcher: Vec::new(),
            directory,
        }
    }

    /// A reader whose commands `launcher` runs on another machine. It cannot save files or keep a server running.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn remote(launcher: Vec<String>, home: &str, path: &str) -> Self {
        let login = [("PATH", path), ("PWD", home), ("HOME", home)];
        let login = BTreeMap::from(login.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let directory = tempfile::tempdir().expect("a temporary directory");
        Self {
            server: None,
            server_lines: 0,
            jobs: Vec::new(),
            terminal: login.clone(),
            login,
            replacements: Vec::new(),
            launcher,
            directory,
        }
    }

    /// Sets a variable in every terminal.
    pub fn set_variable(&mut self, name: &str, value: impl ToString) {
        for variables in [&mut self.login, &mut self.terminal] {
            variables.insert(name.to_owned(), value.to_string());
        }
    }

    /// Reads `shown` as `real`, in commands and in their output.
    pub fn replace(&mut self, shown: &str, real: impl ToString) {
        self.replacements.push((shown.to_owned(), real.to_string()));
    }

    /// Follows `page`, and returns how many commands it ran.
    ///
    /// # Panics
    /// If a command fails, or prints something else than the page shows.
    pub fn follow(&mut self, page: &str) -> usize {
        let steps = steps(page);
        for step in steps.iter().filter(|step| step.kind != StepKind::Shell) {
            self.take(step);
        }
        self.stop_server();
        steps.iter().filter(|step| matches!(step.kind, StepKind::Console { .. })).count()
    }

    /// Takes one step of a page.
    ///
    /// # Panics
    /// Like [`Self::follow`].
    pub fn take(&mut self, step: &Step) {
        let text = self.substitute(&step.text);
        if let Some(command) = text.strip_suffix(" &").filter(|_| step.is_command()) {
            return self.start_job(command);
        }
        match &step.kind {
            StepKind::Console { shown } => self.enter(&text, &self.substitute(shown)),
            StepKind::Shell => self.run_script(&text),
            StepKind::Block { info } => match info.split('"').nth(1) {
                Some(SERVER_TITLE) => self.expect_from_server(&text),
                Some(file) => self.save(&self.substitute(file), &text),
                None => {}
            },
        }
    }

    /// `text` after the replacements.
    pub fn substitute(&self, text: &str) -> String {
        self.replacements.iter().fold(text.to_owned(), |text, (shown, real)| text.replace(shown, real))
    }

    /// Runs `script` in the current terminal, which keeps the variables that it assigns.
    ///
    /// # Panics
    /// If one of its commands fails.
    pub fn run_script(&mut self, script: &str) {
        println!("$ {script}");
        self.run(&format!("set -ae\n{script}"), ANY_LINES);
    }

    /// Waits until all jobs have exited, and returns their statuses in the order in which they were started.
    ///
    /// # Panics
    /// If one keeps running.
    pub fn wait_for_jobs(&mut self) -> Vec<ExitStatus> {
        self.jobs.iter_mut().map(Background::wait).collect()
    }

    /// Each command has a shell of its own, which knows no earlier job. The job's process ID therefore replaces `%N`.
    fn start_job(&mut self, command: &str) {
        println!("$ {command} &");
        let job = Background::start(&mut self.bash(&format!("exec {command}")));
        self.replace(&format!("%{}", self.jobs.len() + 1), job.pid());
        self.jobs.push(job);
    }

    fn enter(&mut self, command: &str, shown: &str) {
        println!("$ {command}");
        let last = command.rsplit("&& ").next().unwrap_or(command);
        let start =
            |reader: &Self| Background::start(&mut reader.bash(&command.replace(last, &format!("exec {last}"))));
        if last.starts_with("whisp dev") || last.starts_with("whisp start") {
            self.stop_server();
            let (mut server, shown) = (start(self), lines(shown));
            server.wait_until(&shown.join("\n"), |output| matches(&shown, &lines(output)).then_some(()));
            if last.starts_with("whisp start") {
                server.wait_for(" ready ");
            }
            (self.server, self.server_lines) = (Some(server), 0);
            self.terminal.clone_from(&self.login);
        } else if last.starts_with("whisp logs -f") {
            let sorted = |text: &str| {
                let mut lines = lines(text);
                lines.sort();
                lines
            };
            start(self).wait_until(shown, |output| (sorted(output) == sorted(shown)).then_some(()));
        } else {
            self.run(command, shown);
        }
    }

    fn run(&mut self, command: &str, shown: &str) {
        let state = self.directory.path().join("variables");
        // The shell gets the file as its standard error, because it may be on another machine.
        let file = fs::File::create(&state).expect("a file can be created");
        let script = format!("exec 9>&2 2>&1; set -o pipefail\n{command}\nstatus=$?; env -0 >&9; exit $status");
        let output = self.bash(&script).stderr(file).stdin(Stdio::null()).output().expect("bash starts");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(matches(&lines(shown), &lines(&printed)), "$ {command}\n{printed}\nThe page shows:\n{shown}");
        let shows_error = shown.starts_with("error: ") || shown.contains("    \"error\": ");
        assert_eq!(output.status.success(), !shows_error, "$ {command}\n{printed}\n{}", output.status);
        let variables = fs::read_to_string(state).expect("the shell has saved its variables");
        let variables = variables.split_terminator('\0').filter_map(|variable| variable.split_once('='));
        self.terminal = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    }

    fn save(&self, file: &str, text: &str) {
        assert!(self.launcher.is_empty(), "cannot save {file} on another machine");
        let path = self.working_directory().join(file);
        fs::create_dir_all(path.parent().expect("a file has a parent")).expect("a directory can be created");
        // `whisp dev` would deploy a file that stays truncated for longer than its debounce interval.
        let staged = self.directory.path().join("staged");
        fs::write(&staged, format!("{text}\n")).expect("a file can be written");
        fs::rename(staged, path).expect("a file can be replaced");
    }

    fn expect_from_server(&mut self, shown: &str) {
        let (server, passed) = (self.server.as_mut().expect("a server is running"), self.server_lines);
        self.server_lines = server.wait_until(shown, |output| {
            let printed = lines(output);
            let mut rest = printed.iter().skip(passed);
            let is_complete = lines(shown).iter().all(|line| line == ANY_LINES || rest.any(|other| other == line));
            is_complete.then(|| printed.len() - rest.len())
        });
    }

    fn stop_server(&mut self) {
        if let Some(mut server) = self.server.take() {
            assert!(server.end_with(Signal::INT).success(), "{}", server.output());
        }
    }

    fn bash(&self, script: &str) -> Command {
        let mut command = Command::new("env");
        command.args(&self.launcher).args(["env", "-C"]).arg(self.working_directory());
        command.args(["bash", "--norc", "-c", script]);
        command.env_clear().envs([crate::node::NO_DOWNLOADS]).envs(&self.terminal);
        command
    }

    fn working_directory(&self) -> PathBuf {
        self.terminal["PWD"].clone().into()
    }
}

fn matches(shown: &[String], printed: &[String]) -> bool {
    match shown.split_first() {
        None => printed.is_empty(),
        Some((first, rest)) if first == ANY_LINES => (0..=printed.len()).any(|skip| matches(rest, &printed[skip..])),
        Some((first, rest)) => printed.first() == Some(first) && matches(rest, &printed[1..]),
    }
}

/// The lines of `text`, with a placeholder for each word that differs between runs.
fn lines(text: &str) -> Vec<String> {
    let line = |line: &str| line.trim_end().split(' ').map(generalize).collect::<Vec<_>>().join(" ");
    text.trim_end().lines().map(line).collect()
}

fn generalize(word: &str) -> String {
    let shape: String = word.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
    let is_number = |text: &str| !text.is_empty() && text.chars().all(|c| c == '0' || c == '.');
    if word.len() == 32 && word.chars().all(|c| c.is_ascii_hexdigit()) {
        "ID".to_owned()
    } else if shape.starts_with("0000-00-00") || shape == "00:00:00" {
        "TIME".to_owned()
    } else if shape.strip_suffix("ms").or(shape.strip_suffix('s')).is_some_and(is_number) {
        "DURATION".to_owned()
    } else if let Some((before, rest)) = word.split_once("/whisp-dev-") {
        format!("{before}/SCRATCH/{}", rest.split_once('/').map_or("", |(_, file)| file))
    } else {
        word.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_varies_between_runs_may_differ() {
        let id = "0123456789abcdef0123456789abcdef";
        for (shown, printed, expected) in [
            (
                format!("2026-01-02 03:04:05 {id} in 5ms"),
                format!("2027-11-12 13:14:15 {} in 1.2s", "f".repeat(32)),
                true,
            ),
            ("a\n...\nd".to_owned(), "a\nb\nc\nd\n".to_owned(), true),
            ("a\n...\nd".to_owned(), "a\nb\n".to_owned(), false),
            ("3 items".to_owned(), "4 items".to_owned(), false),
            (String::new(), "a warning".to_owned(), false),
        ] {
            assert_eq!(matches(&lines(&shown), &lines(&printed)), expected, "{shown}");
        }
    }
}
