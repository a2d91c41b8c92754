//! A call ends in a record, whatever happens to its caller or its container.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_who_goes_away_does_not_take_the_work_along() {
    let rig = Rig::start(1).await;
    let action = rig.gated_action().await;
    let call = rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT)));
    assert!(tokio::time::timeout(Duration::from_millis(50), call).await.is_err(), "the call was dropped in the middle");
    rig.open_gate();
    rig.until("the record of the dropped call", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::Success);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_fits_into_no_container_ends_in_a_record_that_says_so() {
    let rig = Rig::start(0).await;
    let action = rig.action("any", 0).await;
    let Ok(Invoked::Done(told)) = rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await else {
        panic!("trying again would not help")
    };
    assert_eq!(told.response.status, ActivationStatus::WhiskError);
    rig.accept(&action).await.expect("it is accepted");
    rig.until("both records", async |rig| rig.records().await.len() == 2).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_no_container_takes_is_tried_on_a_few() {
    let rig = Rig::start(2).await;
    let busy = json!({ "run": { "then": { "answer": { "status": 503, "body": {} } } } });
    let action = rig.script("busy", busy).await;
    let Ok(Invoked::Done(told)) = rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await else {
        panic!("it ends in a record")
    };
    assert_eq!(told.response.status, ActivationStatus::WhiskError);
    assert_eq!((rig.backend.created(), rig.backend.runs()), (5, 5));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_ends_its_activation_in_a_record_and_nothing_else() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    rig.backend.panic_once();
    rig.accept(&action).await.expect("it is accepted");
    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::WhiskError);
    rig.backend.panic_once();
    let mut waited_for = Vec::new();
    for _ in 0..2 {
        match rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await {
            Ok(Invoked::Done(record)) => waited_for.push(record.response.status),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(waited_for, [ActivationStatus::WhiskError, ActivationStatus::Success]);
    rig.until("no container of a panic to be left", async |rig| rig.backend.alive() == 1).await;
    rig.stop().await;
}
