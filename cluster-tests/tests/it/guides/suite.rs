//! The format of `cluster-tests/guides/*.toml`. Scripts there may call the functions of `helpers.sh`.

use std::{
    collections::BTreeMap,
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
};

use cluster_tests::transcript::{Reader, Step, StepKind, steps};
use serde::Deserialize;

use super::node::Server;
use crate::packages::repository;

/// A command with one of these could change the developer's machine, so it needs a suite with `machines`.
const SYSTEM_WORDS: [&str; 8] = ["sudo ", "systemctl ", "apt ", "apt-get ", "cargo install", " /etc", " /usr", " /var"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Suite {
    /// The names of the Debian machines that the guides share. Without any, each guide gets a new node on this machine.
    #[serde(default)]
    pub machines: Vec<String>,
    #[serde(rename = "guide")]
    pub guides: Vec<Guide>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Guide {
    /// The path below `docs`.
    page: String,
    /// Why the page is not run here.
    skip: Option<String>,
    /// Who types on the Debian machines; by default root.
    pub user: Option<String>,
    /// The servers beside the guide's own node, and that node's configuration.
    pub servers: Vec<Server>,
    pub config: String,
    /// A script that runs first, on every machine.
    setup: Option<String>,
    /// Placeholders on the page, and the shell text that replaces them.
    replace: BTreeMap<String, String>,
    /// A key is a part of a command, or `LANGUAGE: PART` for another block. With ` @2` at its end, it selects only
    /// the second match. Of several keys for one step, the longest applies.
    steps: BTreeMap<String, StepOptions>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct StepOptions {
    /// Why the command cannot be run.
    skip: Option<String>,
    /// The machines that take the step; by default the first.
    on: Vec<String>,
    before: Option<String>,
    /// A script that takes the step, whose text is in `$TEXT`. It checks the output itself.
    run: Option<String>,
    after: Option<String>,
}

/// A reader, and the name of the machine.
pub type Terminal<'a> = (&'a str, Reader);

impl Suite {
    /// Panics if the file does not fit the pages.
    pub fn load(name: &str) -> Self {
        let text = fs::read_to_string(repository(&format!("cluster-tests/guides/{name}.toml"))).unwrap();
        let suite: Self = toml::from_str(&text).unwrap_or_else(|error| panic!("{name}.toml: {error}"));
        suite.guides.iter().for_each(|guide| guide.validate(&suite.machines));
        suite
    }

    /// Calls `follow` for each guide whose path contains `WHISP_TEST_GUIDE`, and reports all that fail.
    pub fn run(&self, follow: impl Fn(&Guide)) {
        let filter = std::env::var("WHISP_TEST_GUIDE").unwrap_or_default();
        let mut failed = Vec::new();
        for guide in self.guides.iter().filter(|guide| guide.skip.is_none() && guide.page.contains(&filter)) {
            println!("# {}", guide.page);
            if catch_unwind(AssertUnwindSafe(|| follow(guide))).is_err() {
                failed.push(&guide.page);
            }
        }
        assert!(failed.is_empty(), "these guides failed: {failed:?}");
    }
}

impl Guide {
    pub fn path(&self) -> PathBuf {
        repository("docs").join(&self.page)
    }

    pub fn follow(&self, terminals: &mut [Terminal<'_>]) {
        for (_, reader) in terminals.iter_mut() {
            self.replace.iter().for_each(|(shown, real)| reader.replace(shown, real));
            self.setup.iter().for_each(|script| reader.run_script(script));
        }
        let plain = StepOptions::default();
        for (step, key) in self.read() {
            let options = key.map_or(&plain, |key| &self.steps[key]);
            for (index, (machine, reader)) in terminals.iter_mut().enumerate() {
                if (options.on.is_empty() && index == 0) || options.on.iter().any(|name| name.as_str() == *machine) {
                    options.take(&step, reader);
                }
            }
        }
    }

    /// The page's steps, each with the key of its options.
    fn read(&self) -> Vec<(Step, Option<&String>)> {
        let page = fs::read_to_string(self.path()).unwrap_or_else(|error| panic!("{}: {error}", self.page));
        let steps = steps(&page);
        let key_of =
            |index: usize| self.steps.keys().filter(|key| selects(key, &steps, index)).max_by_key(|key| key.len());
        steps.iter().enumerate().map(|(index, step)| (step.clone(), key_of(index))).collect()
    }

    fn validate(&self, machines: &[String]) {
        let (page, steps) = (&self.page, self.read());
        let mut reasons = self.steps.values().flat_map(|options| &options.skip).chain(&self.skip);
        assert!(reasons.all(|reason| !reason.is_empty()), "{page}: `skip` needs a reason");
        for (key, options) in &self.steps {
            assert!(steps.iter().any(|(_, found)| *found == Some(key)), "{page}: no step matches `{key}`");
            assert!(options.on.iter().all(|name| machines.contains(name)), "{page}: `{key}` names an unknown machine");
        }
        for (step, key) in steps.iter().filter(|(step, _)| step.is_command() && machines.is_empty()) {
            let is_skipped = self.skip.is_some() || key.is_some_and(|key| self.steps[key].skip.is_some());
            let changes_system = SYSTEM_WORDS.iter().any(|word| step.text.contains(word));
            assert!(is_skipped || !changes_system, "{page}: `{}` needs a Debian machine", step.text);
        }
    }
}

impl StepOptions {
    fn take(&self, step: &Step, reader: &mut Reader) {
        if let Some(reason) = &self.skip {
            println!("not run: {}\n  {reason}", step.text);
            return;
        }
        let text = reader.substitute(&step.text);
        reader.set_variable("TEXT", &text);
        self.before.iter().for_each(|script| reader.run_script(script));
        match &self.run {
            Some(script) => {
                println!("TEXT={text}");
                reader.run_script(script);
            }
            None => reader.take(step),
        }
        self.after.iter().for_each(|script| reader.run_script(script));
    }
}

/// Whether `key` selects the step at `index`.
fn selects(key: &str, steps: &[Step], index: usize) -> bool {
    let (pattern, number) = key.split_once(" @").unwrap_or((key, ""));
    let matches = |step: &Step| match &step.kind {
        StepKind::Block { info } => {
            pattern.strip_prefix(&format!("{info}: ")).is_some_and(|part| step.text.contains(part))
        }
        _ => step.text.contains(pattern),
    };
    let occurrence = steps[..=index].iter().filter(|step| matches(step)).count();
    matches(&steps[index]) && (number.is_empty() || number == occurrence.to_string())
}
