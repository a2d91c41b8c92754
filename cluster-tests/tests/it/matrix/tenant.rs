//! A namespace with keys of every role, in which one way is tested.

use std::sync::Mutex;

use cluster_tests::{
    client::{Api, Reply, logs},
    node::TestNode,
    wait,
};
use serde_json::{Value, json};

use super::{
    TIMEOUT,
    function::{self, Behavior, Received, SECRET, Setup, WORK},
    ways::Way,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Visitor,
    Viewer,
    Invoker,
    Deployer,
    Owner,
}

pub struct Tenant<'a> {
    pub nodes: &'a [TestNode],
    pub setup: Setup,
    pub way: Way,
    pub name: String,
    owner_key: String,
    invoker_key: String,
    viewer_key: String,
    /// The keys that were rotated away.
    earlier_keys: Vec<String>,
    behavior: Mutex<Option<Behavior>>,
    is_unprotected: bool,
    /// The responses to inputs, with the role of their senders.
    pub responses: Mutex<Vec<(Role, Reply)>>,
}

impl<'a> Tenant<'a> {
    pub fn create(nodes: &'a [TestNode], setup: Setup, way: Way) -> Self {
        let name = format!("by-{way:?}").to_lowercase();
        let owner_key = nodes[0].create_user(&name);
        let owner = Api::new(nodes[0].address(), &owner_key);
        owner.put("/secrets/SECRET", &json!({ "value": SECRET })).expect(200);
        let [invoker_key, viewer_key] = ["invoker", "viewer"].map(|role| owner.create_key(role, role));
        let (earlier_keys, behavior, is_unprotected, responses) = Default::default();
        let tenant = Self {
            nodes,
            setup,
            way,
            name,
            owner_key,
            invoker_key,
            viewer_key,
            earlier_keys,
            behavior,
            is_unprotected,
            responses,
        };
        tenant.deploy(Behavior::Throws);
        way.prepare(&tenant);
        tenant
    }

    pub fn node(&self) -> &TestNode {
        &self.nodes[0]
    }

    pub fn key(&self, role: Role) -> &str {
        match role {
            Role::Visitor => "",
            Role::Viewer => &self.viewer_key,
            Role::Invoker => &self.invoker_key,
            Role::Deployer => unreachable!("only functions have a deployer's key"),
            Role::Owner => &self.owner_key,
        }
    }

    pub fn api(&self, role: Role) -> Api {
        Api::new(self.node().address(), self.key(role))
    }

    pub fn owner(&self) -> Api {
        self.api(Role::Owner)
    }

    pub fn rotate_owner_key(&mut self) {
        let printed = self.node().command(&["user", "rotate", &self.name]);
        let new = printed.split_whitespace().last().unwrap().to_owned();
        self.earlier_keys.push(std::mem::replace(&mut self.owner_key, new));
    }

    /// The keys that callers have or had.
    pub fn caller_keys(&self) -> impl Iterator<Item = &String> {
        self.earlier_keys.iter().chain([&self.owner_key, &self.invoker_key])
    }

    /// Leaves the function and its containers as they are if it has that `behavior` already.
    pub fn deploy(&self, behavior: Behavior) {
        if self.behavior.lock().unwrap().replace(behavior) != Some(behavior) {
            let mut definition = function::definition(self.setup, behavior, self.way.annotations());
            if self.is_unprotected {
                function::remove_protection(&mut definition);
            }
            self.owner().put(&format!("/actions/{WORK}?overwrite=true"), &definition).expect(200);
        }
    }

    /// From the next deployment on, the function has neither `final` nor a secret.
    pub fn remove_protection(&mut self) {
        (self.is_unprotected, self.behavior) = (true, Mutex::default());
    }

    /// The records of the function, the oldest first.
    pub fn records(&self) -> Vec<Value> {
        self.all_records().into_iter().rev().filter(|record| !runs_again_alone(record)).collect()
    }

    /// The failures that [`Self::records`] leaves out, because their item of a map has run again alone.
    pub fn repeated_runs(&self) -> usize {
        self.all_records().iter().filter(|record| runs_again_alone(record)).count()
    }

    fn all_records(&self) -> Vec<Value> {
        self.list(&format!("/activations?name={WORK}&docs=true&limit=200"))
    }

    pub fn await_records(&self, count: usize) -> Vec<Value> {
        wait::eventually(TIMEOUT, &format!("{count} records of the function"), || {
            let records = self.records();
            if records.len() >= count { Ok(records) } else { Err(records.len()) }
        })
    }

    /// What each recorded run has received, the oldest first.
    pub fn received(&self) -> Vec<Received> {
        self.records().iter().flat_map(logs).filter_map(Received::in_line).collect()
    }

    pub fn list(&self, path: &str) -> Vec<Value> {
        serde_json::from_value(self.owner().get(path).expect(200)).unwrap()
    }
}

fn runs_again_alone(record: &Value) -> bool {
    cluster_tests::client::annotation(record, "needsIsolation").is_some()
}
