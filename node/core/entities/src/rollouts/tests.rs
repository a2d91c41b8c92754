//! The transactions of rollouts, on a real store. The tests play the driver.

use protocol::{
    ErrorCode,
    entity::{ExecBody, Parameter, Parameters, action::ActionContent, exec::CodeBody},
};
use serde_json::json;
use whisp_cluster::raft::Groups;

use super::{advance::MAX_ORPHANS, machine::Event, *};
use crate::{
    actions::PutAction,
    collect::tests::entities,
    incarnation::Incarnation,
    versions::{Rollback, Verdict},
};

const PASSED: Event = Event::ProbePassed { start_ms: 1, status: Some(200) };
const PREVIOUS: Rollback = Rollback { to: None, force: false };

struct Fixture {
    /// Keeps one earlier version.
    entities: Entities,
    groups: Groups,
    name: FullyQualifiedName,
    _dir: tempfile::TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (entities, groups) = entities(dir.path(), None).await;
        Self { entities, groups, name: FullyQualifiedName::parse("guest/shop").unwrap(), _dir: dir }
    }

    async fn put(&self, code: &str, delivery: Delivery) -> Result<(), EntityError> {
        let code = CodeBody { bytes: code.into(), binary: true, sent: code.len() as u64 };
        let app = Parameter::new(app::ANNOTATION, json!({ "form": "server", "command": "node a.js" }));
        let exec = Some(ExecBody::Managed { kind: "nodejs:20".into(), main: None, code });
        let content = ActionContent { exec, parameters: None, annotations: Some(Parameters(vec![app])) };
        let put = PutAction { overwrite: true, content, settings: Default::default() };
        self.entities.put_version(self.name.clone(), put, delivery, None).await.map(drop)
    }

    async fn pending(&self) -> (Rollout, Revision) {
        self.entities.unfinished_rollout(&self.name).await.unwrap().unwrap()
    }

    async fn finish(&self, event: Event) {
        self.entities.advance_rollout(&self.name, self.pending().await.0, event).await.unwrap();
    }

    async fn deploy(&self, code: &str, event: Event) {
        self.put(code, rollout()).await.unwrap();
        self.finish(event).await;
    }

    async fn change(&self, change: AppChange) -> Result<Rollout, EntityError> {
        self.entities.change_app(self.name.clone(), change, None).await
    }

    async fn serving(&self) -> Arc<ResolvedAction> {
        self.entities.serving_app(&self.name).await.unwrap().unwrap()
    }

    async fn code_after_rollback(&self) -> bytes::Bytes {
        self.entities.rollback(self.name.clone(), PREVIOUS).await.unwrap();
        self.finish(PASSED).await;
        self.serving().await.inline_code.clone().unwrap()
    }
}

fn rollout() -> Delivery {
    Delivery::Rollout(RolloutRequest::default())
}

fn canary(weight: &str) -> Delivery {
    Delivery::Canary(weight.parse().unwrap())
}

fn failed() -> Event {
    Event::StartFailed { cause: "It exited.".to_owned(), output: Vec::new() }
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_and_restarts_use_no_slot_of_the_history() {
    let app = Fixture::new().await;
    app.deploy("one", PASSED).await;
    app.deploy("two", PASSED).await;
    let before = app.serving().await;
    for _ in 0..8 {
        app.deploy("broken", failed()).await;
    }
    app.put("abandoned", canary("0")).await.unwrap();
    app.put("aborted", canary("50")).await.unwrap();
    app.entities.abort_canary(app.name.clone()).await.unwrap();
    app.put("probed", canary("0")).await.unwrap();
    let probed = app.entities.action(&app.name, None).await.unwrap().unwrap().revision;
    let abort = Verdict::Abort { cause: String::new(), output: Vec::new() };
    app.entities.end_rollout(app.name.clone(), probed, abort).await.unwrap();
    let after = app.serving().await;
    assert_eq!(
        (after.revision, &after.action, &after.inline_code),
        (before.revision, &before.action, &before.inline_code)
    );

    for _ in 0..8 {
        app.change(AppChange::Restart).await.unwrap();
        app.finish(PASSED).await;
    }
    assert_eq!(app.serving().await.version, "0.0.21", "no number is used twice");
    let kept: Vec<u32> = app.entities.rollouts(&app.name).await.unwrap().iter().map(|it| it.version.patch).collect();
    assert_eq!(kept, [21, 20, 19, 18, 17, 13, 12, 10, 9, 8, 1]);
    assert_eq!(app.code_after_rollback().await, "one");
    app.groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_interleaves_with_a_rollout() {
    let app = Fixture::new().await;
    let (entities, name) = (&app.entities, || app.name.clone());
    app.deploy("one", PASSED).await;
    app.put("two", rollout()).await.unwrap();
    let (stale, revision) = app.pending().await;
    for refused in [
        app.put("three", rollout()).await,
        app.put("three", canary("0")).await,
        app.put("three", Delivery::Direct).await,
        app.change(AppChange::Restart).await.map(drop),
        entities.rollback(name(), PREVIOUS).await.map(drop),
        entities.promote_canary(name()).await.map(drop),
        entities.abort_canary(name()).await.map(drop),
        entities.set_canary(name(), "100".parse().unwrap(), None).await.map(drop),
        entities.delete_versions(name(), None).await.map(drop),
        entities.end_rollout(name(), revision, Verdict::Promote).await,
    ] {
        assert!(refused.unwrap_err().text().contains("0.0.2 of the app is being rolled out"));
    }

    // A deposed leader reports on a rollout that has been replaced.
    entities.cancel_rollout(name()).await.unwrap();
    app.put("three", rollout()).await.unwrap();
    entities.advance_rollout(&app.name, stale, PASSED).await.unwrap();
    assert_eq!(app.serving().await.version, "0.0.1");

    entities.delete_action(name()).await.unwrap();
    assert!(entities.rollouts(&app.name).await.unwrap().is_empty());
    app.groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_can_end_as_a_canary() {
    let app = Fixture::new().await;
    app.deploy("one", PASSED).await;
    let request = RolloutRequest { weight: "30".parse().ok(), ..RolloutRequest::default() };
    app.put("two", Delivery::Rollout(request)).await.unwrap();
    assert_eq!(app.entities.rollout_summary(&app.name).await.unwrap().weight, Some(0));
    app.finish(PASSED).await;
    assert_eq!(app.entities.rollout_summary(&app.name).await.unwrap().weight, Some(30));
    assert_eq!(app.serving().await.version, "0.0.1");
    assert_eq!(app.change(AppChange::Restart).await.unwrap_err().code(), ErrorCode::Conflict);
    app.deploy("three", PASSED).await;
    assert_eq!(app.code_after_rollback().await, "one");
    app.groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_candidate_stays_unpromoted_with_another_stable_version() {
    let app = Fixture::new().await;
    app.deploy("one", PASSED).await;
    app.deploy("two", PASSED).await;
    app.put("aborted", canary("10")).await.unwrap();
    app.entities.set_canary(app.name.clone(), "10".parse().unwrap(), "0.0.1".parse().ok()).await.unwrap();
    app.entities.abort_canary(app.name.clone()).await.unwrap();
    assert_eq!(app.code_after_rollback().await, "two");
    app.groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_first_deployments_leave_a_bounded_number_of_outcomes() {
    let mut app = Fixture::new().await;
    for index in 0..MAX_ORPHANS + 2 {
        app.name = FullyQualifiedName::parse(&format!("guest/app{index}")).unwrap();
        app.put("broken", rollout()).await.unwrap();
        assert!(app.entities.serving_app(&app.name).await.unwrap().is_none());
        app.finish(failed()).await;
        assert!(app.entities.action(&app.name, None).await.unwrap().is_none());
        assert!(app.entities.rollouts(&app.name).await.unwrap()[0].state.has_failed());
    }
    assert_eq!(app.groups.documents::<StoredRollouts>("").unwrap().len(), MAX_ORPHANS);
    app.deploy("one", PASSED).await;
    assert_eq!(app.serving().await.version, "0.0.1");
    app.groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn assets_stay_for_a_day_after_their_version_has_left_service() {
    const DAY_MS: u64 = 24 * 3_600_000;
    let app = Fixture::new().await;
    let sources = async |at_ms: u64| -> Vec<Revision> {
        app.serving().await.asset_sources(at_ms).map(|source| source.revision).collect()
    };
    app.deploy("one", PASSED).await;
    let one = app.serving().await.revision;
    app.put("two", canary("0")).await.unwrap();
    assert!(sources(0).await.is_empty(), "an idle candidate is not published");
    app.entities.set_canary(app.name.clone(), "1".parse().unwrap(), None).await.unwrap();
    assert_eq!(sources(u64::MAX).await.len(), 1);

    let before_ms = whisp_base::clock::unix_ms();
    app.entities.promote_canary(app.name.clone()).await.unwrap();
    let after_ms = whisp_base::clock::unix_ms();
    app.deploy("broken", failed()).await;
    app.change(AppChange::Restart).await.unwrap();
    app.finish(PASSED).await;
    assert_eq!(sources(before_ms + DAY_MS - 1).await, [one]);
    assert!(sources(after_ms + DAY_MS).await.is_empty());

    let two = app.serving().await.revision;
    app.put("three", Delivery::Direct).await.unwrap();
    assert_eq!(sources(after_ms).await, [two]);
    app.groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incarnation_lasts_through_every_change_but_a_deletion() {
    let app = Fixture::new().await;
    let incarnation = async || Incarnation::read(&app.entities, &app.name).await.unwrap();
    app.deploy("broken", failed()).await;
    assert_eq!(incarnation().await, Incarnation::Deleted);

    app.deploy("one", PASSED).await;
    let first = app.serving().await.revision;
    app.deploy("broken", failed()).await;
    app.deploy("two", PASSED).await;
    app.code_after_rollback().await;
    app.put("three", Delivery::Direct).await.unwrap();
    assert_eq!(incarnation().await, Incarnation::CreatedAt(first));

    let last = app.serving().await.revision;
    app.entities.delete_action(app.name.clone()).await.unwrap();
    assert_eq!(incarnation().await, Incarnation::Deleted);
    app.put("three", Delivery::Direct).await.unwrap();
    let (successor, own) = (incarnation().await, app.serving().await.revision);
    assert_eq!([last, own].map(|revision| successor.includes(revision)), [false, true]);
}
