//! The retries and redrives of tasks stay in their own app, and do not overlap with the runs of their schedule.

use std::fs;

use cluster_tests::{
    apps,
    client::{Api, Reply},
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::fixture::{TIMEOUT, attempts, dead_letter, redrive, start};

const SCHEDULE: &str = "/schedules/jobs?name=bill";

/// The simulated app `jobs`. Its command fails at once in the broken version, and waits for a gate in the repaired one.
pub struct Jobs {
    pub api: Api,
    directory: TempDir,
}

impl Jobs {
    pub fn deploy_broken(api: Api) -> Self {
        apps::deploy(&api, "jobs", &apps::server(&[("FIRST_STEP", "exit")]));
        Self { api, directory: tempfile::tempdir().unwrap() }
    }

    pub fn deploy_repaired(&self) {
        apps::deploy(&self.api, "jobs", &apps::server(&[("FIRST_STEP", "echo")]));
    }

    pub fn recreate(&self) {
        self.api.delete("/actions/jobs").expect(200);
        self.deploy_repaired();
    }

    pub fn run(&self, retries: u32) -> String {
        let task = json!({ "app": "jobs", "command": self.command(), "retries": retries });
        self.api.post("/tasks", &task).expect(202)["id"].as_str().unwrap().to_owned()
    }

    fn schedule(&self, retries: u32) {
        let schedule = json!({ "command": self.command(), "cron": "* * * * * *", "retries": retries });
        self.api.put(SCHEDULE, &schedule).expect(200);
    }

    /// Returns two dead letters of the schedule, whose last run then waits for the gate.
    pub fn fail_twice_and_hold_a_run(&self) -> [String; 2] {
        self.schedule(1);
        let letters = wait::eventually(TIMEOUT, "two dead letters", || {
            let all = self.api.get("/dead-letters").expect(200);
            let runs = all.as_array().unwrap().iter().filter(|it| it["payload"]["process"] == "schedule.bill");
            let ids: Vec<String> = runs.take(2).map(|it| it["activationId"].as_str().unwrap().to_owned()).collect();
            <[String; 2]>::try_from(ids).map_err(|ids| ids.len())
        });
        self.deploy_repaired();
        wait::until(TIMEOUT, "a run", || self.journal() == ["start"]);
        self.api.delete(SCHEDULE).expect(200);
        letters
    }

    /// Continues [`Self::fail_twice_and_hold_a_run`].
    pub fn assert_redrives_take_turns(&self, letters: &[String; 2]) {
        let ids = letters.each_ref().map(|letter| redrive(&self.api, letter));
        // A later task overtakes them, so they had their chance to start.
        let other = self.api.post("/tasks", &json!({ "app": "jobs", "command": "exit 0" })).expect(202);
        self.assert_succeeds(other["id"].as_str().unwrap());
        assert_eq!(self.journal(), ["start"]);
        self.open_gate();
        ids.iter().for_each(|id| self.assert_succeeds(id));
        assert_eq!(self.journal(), ["start", "end"].repeat(3));
    }

    pub fn try_redrive(&self, letter: &str) -> Reply {
        self.api.post(&format!("/dead-letters/{letter}/redrive"), &json!({}))
    }

    #[track_caller]
    pub fn assert_succeeds(&self, id: &str) {
        let record = self.api.record(id, TIMEOUT);
        assert_eq!(record["response"]["status"], "success", "{record}");
    }

    pub fn open_gate(&self) {
        fs::write(self.directory.path().join("gate"), "").unwrap();
    }

    fn command(&self) -> String {
        let path = self.directory.path().display();
        format!("$FIRST_STEP 1; note {path}/journal start; until {path}/gate; note {path}/journal end")
    }

    fn journal(&self) -> Vec<String> {
        let text = fs::read_to_string(self.directory.path().join("journal")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }
}

#[test]
fn a_new_app_runs_its_own_schedule_and_no_task_of_a_deleted_namesake() {
    let node = start("");
    let jobs = Jobs::deploy_broken(node.api());
    let scheduled = || jobs.api.get("/tasks?app=jobs&process=schedule.bill").expect(200).as_array().unwrap().clone();
    jobs.open_gate();
    jobs.schedule(100);
    wait::until(TIMEOUT, "a run to fail", || scheduled().iter().any(|run| run["state"] == "failed"));
    let task = jobs.run(2);
    jobs.recreate();

    assert_eq!(attempts(&jobs.api, &task).last().unwrap()["response"]["success"], false);
    let refusal = jobs.try_redrive(&task).expect(409);
    assert!(refusal["error"].to_string().contains("was deleted"), "{refusal}");
    dead_letter(&jobs.api, &task);
    assert_eq!(jobs.journal(), [""; 0]);

    jobs.schedule(0);
    let is_new_success = |run: &Value| run["state"] == "succeeded" && run["attempt"].is_null();
    wait::until(TIMEOUT, "a run beside the old app's retries", || scheduled().iter().any(is_new_success));
}

#[test]
fn redriven_runs_of_a_schedule_take_turns() {
    let node = start("");
    let jobs = Jobs::deploy_broken(node.api());
    jobs.assert_redrives_take_turns(&jobs.fail_twice_and_hold_a_run());
}
