//! What a stopping node finishes, and what it leaves to others.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_starts_no_containers_for_what_stays_in_its_shard() {
    let rig = Rig::start(1).await;
    let slow = rig.gated_action().await;
    rig.accept(&slow).await.expect("it is accepted");
    rig.until("the container to be busy", async |rig| rig.backend.runs() == 1).await;
    let mut waiting = 0;
    for name in ["a", "b", "c"] {
        let action = rig.action(name, 0).await;
        for _ in 0..5 {
            rig.accept(&action).await.expect("it is accepted");
            waiting += 1;
        }
    }
    rig.invoker.stop_placing();
    rig.until("the container requests to be cancelled", async |rig| rig.context().pools.in_use() == 1).await;
    rig.open_gate();
    tokio::time::timeout(WAIT_TIMEOUT, rig.invoker.drained()).await.expect("what runs ends");
    assert_eq!((rig.backend.created(), rig.backend.runs()), (1, 1));
    assert_eq!((rig.records().await.len(), rig.backlog()), (1, waiting), "the rest is for the next process");
    let refused = rig.accept(&slow).await;
    assert!(matches!(refused, Err(InvocationError::Stopping)), "{refused:?}");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stops_accepts_for_others_and_begins_nothing_as_long_as_it_runs_something() {
    let rig = Rig::start(2).await;
    let (slow, quick) = (rig.gated_action().await, rig.action("quick", 0).await);
    rig.accept(&slow).await.expect("it is accepted");
    rig.until("it to run", async |rig| rig.backend.runs() == 1).await;
    rig.invoker.stop_placing();
    rig.accept(&quick).await.expect("others run it");
    let nobody = rig.invoker.invoke(rig.invocation(&quick, Some(WAIT_TIMEOUT))).await;
    assert!(matches!(nobody, Err(InvocationError::Stopping)), "there are no others: {nobody:?}");
    assert_eq!(rig.invoker.0.backlog.release_all(), 1, "what was accepted is given back");
    rig.open_gate();

    tokio::time::timeout(WAIT_TIMEOUT, rig.invoker.containers_idle()).await.expect("what runs ends");
    tokio::time::timeout(WAIT_TIMEOUT, rig.invoker.drained()).await.expect("nothing is under way");
    assert_eq!((rig.backend.runs(), rig.records().await.len(), rig.backlog()), (1, 1, 1));
    let refused = rig.accept(&quick).await;
    assert!(matches!(refused, Err(InvocationError::Stopping)), "{refused:?}");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_waits_for_the_records_of_calls_that_were_answered() {
    let rig = Rig::start(1).await;
    let action = rig.action("quick", 0).await;
    rig.stalled.store(true, Ordering::SeqCst);
    let answer = rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await.expect("it needs no disk");
    assert!(matches!(answer, Invoked::Done(_)), "{answer:?}");
    rig.until("nothing to be under way", async |rig| rig.invoker.running() == 0).await;
    let drained = tokio::time::timeout(Duration::from_millis(300), rig.invoker.drained()).await;
    assert!(drained.is_err(), "a node that stops now loses the record");
    rig.stalled.store(false, Ordering::SeqCst);
    rig.invoker.drained().await;
    assert_eq!(rig.records().await.len(), 1);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_stopping_node_cuts_off_is_not_the_actions_fault() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    let mut cut_off = rig.invocation(&action, None);
    cut_off.arguments = RawJson::from(json!({ "simulate": { "until": rig.gate(), "then": "exit" } }));
    rig.invoker.invoke(cut_off).await.expect("it is accepted");
    rig.until("it to run", async |rig| rig.backend.runs() == 1).await;
    rig.context().pools.shutdown(Duration::ZERO).await;
    rig.open_gate();
    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::WhiskError);
    rig.stop().await;
}

#[test]
fn a_runtime_can_shut_down_while_accepted_work_is_queued() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let rig = runtime.block_on(async {
        let rig = Rig::start(1).await;
        let gated = rig.gated_action().await;
        // More than the container requests of one action can take from the queue.
        for _ in 0..40 {
            rig.accept(&gated).await.expect("it is accepted");
        }
        rig
    });
    assert!(rig.invoker.queued() > 0, "the queue is empty");
    drop(runtime);
    // The actor has its own thread, and may still be passing work to the runtime, which drops it.
    let deadline = std::time::Instant::now() + WAIT_TIMEOUT;
    while rig.invoker.running() > 0 {
        assert!(std::time::Instant::now() < deadline, "a task has outlived its runtime");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_blocking_call_has_a_record() {
    let rig = Rig::start(1).await;
    let call = rig.invoker.invoke(rig.invocation(&rig.gated_action().await, Some(WAIT_TIMEOUT)));
    let interrupt = async {
        rig.until("the call to run", async |rig| rig.backend.runs() == 1).await;
        rig.invoker.interrupt().await;
    };
    let (answer, ()) = tokio::join!(call, interrupt);
    assert!(matches!(answer, Ok(Invoked::Done(_))), "{answer:?}");
    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::WhiskError);
    rig.stop().await;
}
