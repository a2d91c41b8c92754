//! The record of a web call has its visitor's status, also if the visitor got no result of a run.

use protocol::{
    call_stats::{http_status, is_error},
    entity::{Parameter, Parameters},
    peer::leader::{Found, Query},
};

use super::*;
use crate::responder::WebRequest;
use whisp_records::web::HttpOutcome;

/// Answers 418 whatever happens.
#[derive(Debug, Default)]
struct Teapot(WebRequest);

impl Responder for Teapot {
    fn request(&self) -> &WebRequest {
        &self.0
    }

    fn protects_parameters(&self) -> bool {
        false
    }

    fn respond(&self, _: &protocol::Activation) -> HttpOutcome {
        HttpOutcome { status: 418, flaw: None }
    }

    fn respond_to_stream(&self, _: &str) -> HttpOutcome {
        unreachable!("simulated actions do not stream")
    }
}

async fn visit(rig: &Rig, action: &Arc<ResolvedAction>, wait: Duration) -> Invoked {
    let call = rig.invoker.invoke_web(
        rig.invoker.admit(rig.invocation(action, Some(wait))),
        None,
        Arc::new(Teapot::default()),
    );
    let Answered::Whole(invoked) = call.await.expect("it is not refused") else { panic!("it is no stream") };
    invoked
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_call_that_never_ran_has_its_status() {
    let rig = Rig::start(0).await;
    visit(&rig, &rig.action("any", 0).await, WAIT_TIMEOUT).await;
    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(http_status(&rig.records().await[0]), Some(418));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_call_that_outlasts_the_wait_has_202_and_is_an_error_whether_it_ran_or_was_queued() {
    let rig = Rig::start(1).await;
    let action = rig.gated_action().await;
    for _ in 0..2 {
        assert!(matches!(visit(&rig, &action, Duration::from_millis(300)).await, Invoked::Accepted(_)));
    }
    let with_key = rig.accept(&action).await.expect("it is accepted");
    rig.open_gate();
    rig.until("all records", async |rig| rig.records().await.len() == 3).await;
    for record in rig.records().await {
        let is_late = record.activation_id != with_key;
        assert_eq!((http_status(&record), is_error(&record)), (is_late.then_some(202), is_late), "{record:?}");
    }
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_strict_call_that_outlasts_the_wait_has_504_and_keeps_its_result() {
    let rig = Rig::start(1).await;
    let name = rig.gated_action().await.action.fqn();
    let content = ActionContent {
        annotations: Some(Parameters(vec![Parameter::new(whisp_records::web::STRICT, true)])),
        ..ActionContent::default()
    };
    let put = PutAction { overwrite: true, content, settings: Default::default() };
    rig.context().entities.put_action(name.clone(), put).await.unwrap();
    let action = rig.context().entities.resolve(&guest(), &name).await.unwrap();
    // The first call runs, and the second is queued.
    for _ in 0..2 {
        assert!(matches!(visit(&rig, &action, Duration::from_millis(300)).await, Invoked::Accepted(_)));
    }
    rig.open_gate();
    rig.until("all records", async |rig| rig.records().await.len() == 2).await;
    for record in rig.records().await {
        assert_eq!((http_status(&record), record.response.status), (Some(504), ActivationStatus::Success));
        assert!(is_error(&record), "{record:?}");
    }
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deliberate_status_is_no_error_of_a_step_after_its_flow_has_outlasted_the_request() {
    let rig = Rig::start(2).await;
    let answer = json!({ "status": 200, "body": { "error": { "statusCode": 401 } } });
    let guard = rig.script("guard", json!({ "run": { "then": { "answer": answer } } })).await;
    let inner = put_sequence(&rig, "inner", &[&guard]).await;
    let site = put_sequence(&rig, "site", &[&rig.gated_action().await, &inner]).await;
    assert!(matches!(visit(&rig, &site, Duration::from_millis(100)).await, Invoked::Accepted(_)));
    rig.open_gate();
    rig.until("all records", async |rig| rig.records().await.len() == 4).await;
    for record in rig.records().await {
        let name = record.name.as_str();
        assert_eq!(record.response.status == ActivationStatus::Success, name == "gated", "{record:?}");
        assert_eq!(is_error(&record), name == "site", "only the visitor's 202 is an error: {record:?}");
    }
    rig.stop().await;
}

async fn put_sequence(rig: &Rig, name: &str, steps: &[&Arc<ResolvedAction>]) -> Arc<ResolvedAction> {
    let exec = ExecBody::Sequence { components: steps.iter().map(|step| step.action.fqn()).collect() };
    let content = ActionContent { exec: Some(exec), ..ActionContent::default() };
    let put = PutAction { overwrite: true, content, settings: Default::default() };
    let name = FullyQualifiedName::parse(&format!("guest/{name}")).unwrap();
    rig.context().entities.put_action(name.clone(), put).await.unwrap();
    rig.context().entities.resolve(&guest(), &name).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn visitors_who_get_no_result_are_errors_in_the_counts_and_open_an_incident() {
    let rig = Rig::start(1).await;
    let (action, groups) = (rig.gated_action().await, &rig.context().groups);
    for _ in 0..3 {
        assert!(matches!(visit(&rig, &action, Duration::from_millis(100)).await, Invoked::Accepted(_)));
    }
    let room = &rig.context().arguments;
    let taken = room.try_reserve("other", room.available()).unwrap();
    for _ in 0..2 {
        let mut call = rig.invocation(&action, Some(WAIT_TIMEOUT));
        call.arguments = RawJson::from(json!({ "text": "x".repeat(100 << 10) }));
        let refused = rig.invoker.invoke_web(rig.invoker.admit(call), None, Arc::new(Teapot::default())).await;
        assert!(matches!(refused, Err(InvocationError::Overloaded)));
    }
    drop(taken);

    let reader = CallCountReader::start(&rig.invoker);
    rig.open_gate();
    rig.until("all counts", async |_| {
        reader.flush_cluster(&guest()).await;
        reader.totals(&guest()).await.unwrap().first().is_some_and(|(_, counts)| counts.calls() == 5)
    })
    .await;
    let (_, counts) = reader.totals(&guest()).await.unwrap().remove(0);
    assert_eq!((counts.errors, counts.http_statuses), (5, [0, 3, 0, 0, 2]));
    let found = groups.query(groups.shard_of(&guest()), Query::Incidents { namespace: guest() }).await.unwrap();
    let Found::Incidents(incidents) = found else { panic!("{found:?}") };
    assert!(incidents[0].1.message.starts_with("5 of 5 calls failed"), "{incidents:?}");
    rig.stop().await;
}
