//! Reads what the node reports about a namespace, and translates it into the terms of the model.

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    fs,
    path::PathBuf,
    rc::Rc,
};

use cluster_tests::client::{Api, annotation};
use serde_json::Value;

use crate::{
    execution::{Outcome, Record},
    operation::{Index, arguments},
};

/// Tells the records of fires from those of actions.
pub const TRIGGER_PREFIX: &str = "on-";
/// The name of the feed action, and of the sequence that wraps it. Their records belong to no work.
pub const FEED_ACTION: &str = "receive";
/// A backoff above this is that of `Backoff::Hour`.
const LONG_BACKOFF_MS: u64 = 30 * 60 * 1000;

/// Records by ID.
pub type Records = BTreeMap<String, Rc<Value>>;

/// The active activations are read first, and the rest on demand. Work that was no longer active has therefore
/// committed the records and dead letters that are read.
pub struct Observation {
    api: Api,
    /// The IDs of all pieces of work.
    work: Vec<String>,
    active: Vec<Value>,
    starts_directory: PathBuf,
    starts: OnceCell<Vec<(String, Index)>>,
    known_records: Rc<RefCell<Records>>,
    records: OnceCell<Records>,
    dead_letters: OnceCell<Vec<Value>>,
}

/// What a piece of work is doing.
#[derive(Debug, Clone, PartialEq)]
pub enum Progress {
    /// `is_first` is false for a step of a flow and for a retry.
    Queued {
        action: String,
        is_first: bool,
    },
    Running {
        code: Index,
    },
    Backoff {
        action: String,
    },
    Ended,
    /// Between two of the other states.
    Changing,
}

impl Observation {
    /// Each file in `starts_directory` is named after a code, and lists the activations that started it.
    /// `known_records` is a cache that the observations of a namespace share.
    pub fn new(api: Api, work: Vec<String>, starts_directory: PathBuf, known_records: Rc<RefCell<Records>>) -> Self {
        let active = list(&api, "/active-activations?limit=200");
        Self {
            api,
            work,
            active,
            starts_directory,
            starts: OnceCell::new(),
            known_records,
            records: OnceCell::new(),
            dead_letters: OnceCell::new(),
        }
    }

    pub fn progress(&self, work: &str) -> Progress {
        let Some(item) = self.item(work) else { return Progress::Ended };
        let action = simple_name(&current(item)["name"]);
        match text(&item["state"]) {
            "queued" => Progress::Queued { action, is_first: item.get("current").is_none() },
            "running" => self.code(id(current(item))).map_or(Progress::Changing, |code| Progress::Running { code }),
            "backoff" if item["due"].as_u64() > item["created"].as_u64().map(|created| created + LONG_BACKOFF_MS) => {
                Progress::Backoff { action }
            }
            _ => Progress::Changing,
        }
    }

    /// The records of the work, its steps and their attempts. `None` selects the orphans, which link to no work.
    pub fn records_of(&self, work: Option<&str>) -> Vec<Record> {
        let activations = self.records().values().filter(|record| !text(&record["name"]).starts_with(TRIGGER_PREFIX));
        let own = activations.filter(|record| record["name"] != FEED_ACTION && self.owner(id(record)) == work);
        own.map(|record| Record {
            action: simple_name(&record["name"]),
            code: self.code(id(record)),
            outcome: outcome(record),
        })
        .collect()
    }

    /// The messages of the work's failed activations, for a report. The model does not predict them.
    pub fn errors_of(&self, work: &str) -> Vec<String> {
        let failed = self.records().values().filter(|record| record["response"]["success"] == false);
        let own = failed.filter(|record| self.owner(id(record)) == Some(work));
        own.map(|record| format!("{} {}: {}", id(record), text(&record["name"]), record["response"]["result"]))
            .collect()
    }

    /// The ID and action of each dead letter that the work has left.
    pub fn dead_letters_of(&self, work: Option<&str>) -> Vec<(String, String)> {
        let own = self.dead_letters().iter().filter(|letter| self.owner_of_letter(letter) == work);
        own.map(|letter| (id(letter).to_owned(), simple_name(&letter["action"]))).collect()
    }

    /// The ID of the work's current step or attempt.
    pub fn current_id(&self, work: &str) -> Option<&str> {
        self.item(work).map(|item| id(current(item)))
    }

    pub fn running_ids(&self) -> Vec<String> {
        let running = self.active.iter().filter(|item| item["state"] == "running");
        running.map(|item| id(current(item)).to_owned()).collect()
    }

    /// The work that the activation `id` belongs to.
    pub fn owner(&self, id: &str) -> Option<&str> {
        // This comes first, because a redriven component still names its old composition as the cause.
        if let Some(work) = self.work.iter().find(|work| *work == id) {
            return Some(work);
        }
        let record = self.records().get(id)?;
        [annotation(record, "retryOf"), record.get("cause")].into_iter().flatten().find_map(|id| self.owner(text(id)))
    }

    /// The attempts of a blocked or deleted caller have no records that name the cause.
    fn owner_of_letter(&self, letter: &Value) -> Option<&str> {
        self.owner(id(letter)).or_else(|| self.owner(letter["cause"].as_str()?))
    }

    pub fn records(&self) -> &Records {
        self.records.get_or_init(|| {
            // Records never change, and reading all of them each time would dominate the test. Most new ones come
            // first.
            let (mut known, mut limit) = (self.known_records.borrow_mut(), 4);
            loop {
                let count =
                    self.api.get("/activations?count=true").expect(200)["activations"].as_u64().expect("a count");
                let missing = (count as usize).checked_sub(known.len()).expect("no record disappears");
                if missing == 0 {
                    return known.clone();
                }
                limit = limit.max(missing);
                let newest = match limit {
                    ..=200 => list(&self.api, &format!("/activations?docs=true&limit={limit}")),
                    _ => self.api.all_records(),
                };
                known.extend(newest.into_iter().map(|record| (id(&record).to_owned(), Rc::new(record))));
                limit *= 4;
            }
        })
    }

    fn dead_letters(&self) -> &[Value] {
        self.dead_letters.get_or_init(|| list(&self.api, "/dead-letters?limit=200"))
    }

    /// Each start of code, as the simulated containers logged it: the activation ID and the code.
    pub fn starts(&self) -> &[(String, Index)] {
        self.starts.get_or_init(|| {
            let mut starts = Vec::new();
            for entry in fs::read_dir(&self.starts_directory).expect("the directory exists") {
                let entry = entry.expect("a directory entry");
                let code = entry.file_name().to_string_lossy().parse().expect("an index");
                let ids = fs::read_to_string(entry.path()).expect("a list of IDs");
                starts.extend(ids.lines().map(|id| (id.to_owned(), code)));
            }
            starts
        })
    }

    fn code(&self, activation: &str) -> Option<Index> {
        self.starts().iter().find(|(id, _)| id == activation).map(|(_, code)| *code)
    }

    fn item(&self, work: &str) -> Option<&Value> {
        self.active.iter().find(|item| id(item) == work)
    }
}

fn outcome(record: &Value) -> Outcome {
    match text(&record["response"]["status"]) {
        _ if annotation(record, "cancelled").is_some() => Outcome::Cancelled,
        "success" => {
            let mut result = arguments(&record["response"]["result"]);
            // A fire adds its request's headers.
            result.remove("__ow_headers");
            Outcome::Success(result)
        }
        "whisk internal error" => Outcome::InternalError,
        _ => Outcome::Failure,
    }
}

fn list(api: &Api, path: &str) -> Vec<Value> {
    serde_json::from_value(api.get(path).expect(200)).expect("a list")
}

fn current(item: &Value) -> &Value {
    item.get("current").unwrap_or(item)
}

fn id(document: &Value) -> &str {
    text(&document["activationId"])
}

fn simple_name(name: &Value) -> String {
    text(name).rsplit('/').next().expect("a last segment").to_owned()
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}
