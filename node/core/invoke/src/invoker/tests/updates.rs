//! Updates of actions and bindings while work waits or containers are warm.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn accepted_work_has_no_action_once_its_binding_leads_elsewhere() {
    let rig = Rig::start(1).await;
    let entities = &rig.context().entities;
    let name = |text: &str| FullyQualifiedName::parse(text).expect("a name");
    let put = async |package: &str, body: &str| {
        let members = protocol::json::Members::parse(body).expect("an object");
        let body = PackageBody::content(&members).and_then(|body| body.with_settings(&members)).expect("a package");
        entities.put_package(name(package), body, true).await.expect("it is written");
    };
    for package in ["one", "two"] {
        put(&format!("guest/{package}"), "{}").await;
        rig.action(&format!("{package}/a"), 0).await;
    }
    put("guest/bound", r#"{"binding":{"namespace":"guest","name":"one"}}"#).await;
    let accepted = entities.resolve(&guest(), &name("guest/bound/a")).await.expect("it is there");
    let present = async || {
        let action = entities.action(&accepted.action.fqn(), accepted.binding.as_ref()).await.expect("it can be read");
        action.map(|action| (action.action.fqn().to_string(), action.binding.is_some()))
    };
    assert_eq!(present().await, Some(("guest/one/a".to_owned(), true)));
    put("guest/bound", r#"{"binding":{"namespace":"guest","name":"two"}}"#).await;
    assert_eq!(present().await, None);
    entities.delete_package(name("guest/bound"), false).await.expect("it is deleted");
    assert_eq!(present().await, None);
    put("guest/bound", r#"{"binding":{"namespace":"guest","name":"one"}}"#).await;
    assert_eq!(present().await, Some(("guest/one/a".to_owned(), true)));
    entities.delete_action(name("guest/one/a")).await.expect("it is deleted");
    assert_eq!(present().await, None);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queued_blocking_call_runs_the_version_that_is_current_at_its_start() {
    let rig = Rig::start(1).await;
    rig.accept(&rig.gated_action().await).await.expect("it is accepted");
    rig.until("the node to be full", async |rig| rig.backend.runs() == 1).await;
    let call = rig.invoker.invoke(rig.invocation(&rig.action("quick", 0).await, Some(WAIT_TIMEOUT)));
    let update = async {
        rig.until("the call to queue", async |rig| rig.context().pools.in_use() == 2).await;
        let updated = rig.action("quick", 1).await;
        // A shorter wait counts as part of the start.
        tokio::time::sleep(5 * FULL_PAUSE).await;
        rig.open_gate();
        updated.action.version
    };
    let (answer, updated) = tokio::join!(call, update);
    assert!(matches!(&answer, Ok(Invoked::Done(record)) if record.version == updated), "{answer:?}");
    rig.stop().await;
}

fn has_no_stored_work(rig: &Rig) -> bool {
    rig.context().pools.stored_backlogs().is_empty()
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_work_ends_when_its_action_is_deleted_on_a_full_node() {
    let rig = Rig::start(1).await;
    rig.accept(&rig.gated_action().await).await.expect("it is accepted");
    rig.until("the node to be full", async |rig| rig.backend.runs() == 1).await;
    let action = rig.action("quick", 0).await;
    rig.accept(&action).await.expect("it is accepted");
    let call = rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT)));
    let delete = async {
        rig.until("both to queue", async |rig| rig.context().pools.in_use() == 3).await;
        rig.context().entities.delete_action(action.action.fqn()).await.expect("it is deleted");
    };
    let (answer, ()) = tokio::join!(call, delete);
    let has_failed = |record: &protocol::Activation| record.response.status != ActivationStatus::Success;
    assert!(matches!(&answer, Ok(Invoked::Done(record)) if has_failed(record)), "{answer:?}");
    rig.until("the accepted work to leave its queue", async |rig| has_no_stored_work(rig)).await;
    assert_eq!(rig.backend.runs(), 1);
    rig.open_gate();
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_work_leaves_its_queue_on_a_full_node() {
    let rig = Rig::start(1).await;
    rig.accept(&rig.gated_action().await).await.expect("it is accepted");
    rig.until("the node to be full", async |rig| rig.backend.runs() == 1).await;
    let action = rig.action("quick", 0).await;
    for _ in 0..3 {
        let id = rig.accept(&action).await.expect("it is accepted");
        rig.invoker.cancel(&guest(), id).await.expect("it is cancelled");
    }
    rig.until("the queue to be empty", async |rig| has_no_stored_work(rig)).await;
    assert_eq!(rig.backend.runs(), 1);
    rig.open_gate();
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_containers_of_current_versions_are_kept() {
    let rig = Rig::start(4).await;
    let call = async |name: &str, ms| {
        let action = rig.action(name, ms).await;
        rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await.expect("it runs");
        action
    };
    let kept = call("kept", 0).await;
    call("updated", 0).await;
    let updated = call("updated", 1).await;
    rig.context().entities.delete_action(call("deleted", 0).await.action.fqn()).await.expect("it is deleted");
    let revisions = |rig: &Rig| {
        let mut revisions: Vec<u64> = rig.context().pools.report().actions.iter().map(|pool| pool.revision).collect();
        revisions.sort_unstable();
        revisions
    };
    assert_eq!(revisions(&rig).len(), 4);
    let removal = tokio::spawn(ObsoleteContainers::run(rig.invoker.clone()));
    rig.until("two containers to remain", async |rig| revisions(rig).len() <= 2).await;
    assert_eq!(revisions(&rig), [kept.revision.0, updated.revision.0]);
    removal.abort();
    rig.stop().await;
}
