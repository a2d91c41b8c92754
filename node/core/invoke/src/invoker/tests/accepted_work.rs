//! How accepted work is committed and started.

use whisp_cluster::sessions::recovery;

use super::*;
use crate::backlog::successor::OrderedSuccessor;

#[tokio::test(flavor = "multi_thread")]
async fn what_was_not_recorded_in_time_is_withdrawn() {
    let rig = Rig::start(2).await;
    let action = rig.action("quick", 0).await;
    for round in 1..=2 {
        // The second time a container is warm, and accepting would have started it at once.
        rig.stalled.store(true, Ordering::SeqCst);
        let refused =
            tokio::time::timeout(WAIT_TIMEOUT, rig.accept(&action)).await.expect("it does not wait for the disk");
        assert!(matches!(refused, Err(InvocationError::NotRecorded(_))), "{refused:?}");
        rig.stalled.store(false, Ordering::SeqCst);

        // All that waits is committed before this one.
        let id = rig.accept(&action).await.expect("the disk is well again");
        rig.until("the record of what was accepted", async |rig| {
            rig.records().await.iter().any(|record| record.activation_id == id)
        })
        .await;
        rig.until("the refused one does not count any more", async |rig| rig.backlog() == 0).await;
        assert_eq!((rig.backend.runs(), rig.records().await.len()), (round, round), "the refused one never ran");
    }
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_work_that_takes_long_gets_more_containers() {
    let rig = Rig::start(8).await;
    let slow = rig.gated_action().await;
    for _ in 0..8 {
        rig.accept(&slow).await.expect("it is accepted");
    }
    rig.until("all to run", async |rig| rig.backend.runs() == 8).await;
    assert!(rig.records().await.is_empty(), "they ran one after another");
    rig.open_gate();
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_work_runs_only_if_its_start_is_granted() {
    let rig = Rig::start(1).await;
    let slow = rig.gated_action().await;
    let blocking = tokio::spawn({
        let (invoker, call) = (rig.invoker.clone(), rig.invocation(&slow, Some(WAIT_TIMEOUT)));
        async move { invoker.invoke(call).await }
    });
    rig.until("the container to be busy", async |rig| rig.backend.runs() == 1).await;
    let quick = rig.action("quick", 0).await;
    rig.accept(&quick).await.expect("it waits for the container");
    // The cluster takes this node for gone, and gives its work to others.
    let groups = &rig.context().groups;
    let session = groups.session().expect("it has one");
    let fence = ShardOp::Fence { session, node_name: "one".into() };
    groups.propose_shard(groups.shard_of(&guest()), fence).await.expect("it is fenced");
    rig.open_gate();
    blocking.await.expect("no panic").expect("its caller has an answer all the same");
    rig.until("nothing to be under way", async |rig| rig.invoker.running() == 0).await;
    assert_eq!(rig.backend.runs(), 1, "work of another session was run");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_runs_as_soon_as_it_is_accepted_is_started_by_the_same_command() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    rig.invoker
        .invoke(rig.invocation(&action, Some(WAIT_TIMEOUT)))
        .await
        .expect("it runs, and leaves a warm container");
    rig.until("the container to be free", async |rig| rig.invoker.running() == 0).await;
    let mut held = rig.invocation(&action, None);
    held.arguments = RawJson::from(json!({ "simulate": { "until": rig.gate() } }));
    rig.invoker.invoke(held).await.expect("it is accepted");
    rig.until("it to run", async |rig| rig.backend.runs() == 2).await;
    let groups = &rig.context().groups;
    let session = groups.session().expect("it has one");
    let fence = ShardOp::Fence { session, node_name: "one".into() };
    let fenced = groups.propose_shard(groups.shard_of(&guest()), fence).await.expect("it is fenced");
    assert_eq!(fenced, ShardReply::Fenced { taken_back: 0, lost: 1 }, "another session would run it again");
    rig.open_gate();
    rig.until("nothing to be under way", async |rig| rig.invoker.running() == 0).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_whose_start_is_committed_gets_a_container_on_low_disk_space() {
    // A node that is short of space refuses a `PUT`, so the action is copied from another one.
    let source = Rig::start(1).await;
    let name = source.action("any", 0).await.action.fqn();
    let copy = |key: MetaKey| {
        let stored = source.context().groups.store().meta().get(&key).unwrap().unwrap();
        MetaOp::Put { key, value: stored.value, list: None }
    };
    let ops = [MetaKey::Entity(name.clone()), MetaKey::Code(name.clone())].map(copy).into();
    let rig = Rig::with(Options { min_free: 1 << 60, ..Options::default() }, 1).await;
    let (groups, backlog) = (&rig.context().groups, &rig.invoker.0.backlog);
    groups.propose_meta(MetaCommand::Write(MetaTxn { ops, ..MetaTxn::default() })).await.unwrap();
    assert!(rig.context().space().was_short());

    // The work has no container, as after an update of its action during the commit.
    let action = rig.context().entities.resolve(&guest(), &name).await.unwrap();
    let (work, action) = rig.invoker.new_work(rig.invoker.admit(rig.invocation(&action, None)));
    let if_lost = record_if_lost(&work, Some(&action), work.received_ms);
    let mut candidate = backlog.candidate(Job::new(work, None), Some(action));
    candidate.started = true;
    let owner = groups.session().unwrap();
    let accept = Accept { owner, work: Vec::new(), if_lost, started: true, backlog_limit: 1 };
    groups.propose_shard(groups.shard_of(&guest()), ShardOp::Accept(Arc::new(accept))).await.unwrap();
    backlog.launch(candidate, backlog.session());

    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::Success);
    rig.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_ended_session_had_accepted_is_left_to_who_gets_it() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    let work =
        ActionCall { action: action.action.fqn(), version: action.call_version(), ..crate::job::fixtures::work() };
    let groups = &rig.context().groups;
    let shard = groups.shard_of(&guest());
    let session = groups.session().expect("it has one");
    // The answer is lost on its way, so that the same is proposed again: in this session, and in the next.
    let if_lost = record_if_lost(&work, Some(&action), work.received_ms);
    let accept = Accept { owner: session, work: codec::encode(&work), if_lost, started: false, backlog_limit: 10 };
    let (job, lost) = (Job::new(work, None), groups.propose_shard(shard, ShardOp::Accept(Arc::new(accept))).await);
    assert_eq!(lost.expect("it is committed"), ShardReply::Accepted);
    let fence = ShardOp::Fence { session, node_name: "one".into() };
    let fenced = groups.propose_shard(shard, fence).await.expect("it is fenced");
    assert_eq!(fenced, ShardReply::Fenced { taken_back: 1, lost: 0 });
    let next = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        lifecycle::open(groups, "one").await.expect("the next session");
    };
    let id = job.work.activation_id;
    let (told, ()) = tokio::join!(rig.invoker.accept(job, action, None), next);
    assert!(matches!(told, Ok(Invoked::Accepted(accepted)) if accepted == id), "{told:?}");
    rig.until("nothing to be under way", async |rig| rig.invoker.0.backlog.release_all() == 0).await;
    assert_eq!(rig.backend.runs(), 0, "it may run elsewhere by now");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_with_a_fixed_id_runs_once_however_often_it_is_accepted() {
    let rig = Rig::start(4).await;
    let (work, action) = rig.invoker.new_work(rig.invoker.admit(rig.invocation(&rig.gated_action().await, None)));
    let accept = async || {
        let (job, backlog) = (Job::new(work.clone(), None), Arc::clone(&rig.invoker.0.backlog));
        backlog.accept_repeatable(job, ResolvedAction::clone(&action)).await.expect("it is accepted");
    };
    tokio::join!(accept(), accept());
    rig.until("it to run", async |rig| rig.backend.runs() > 0).await;
    accept().await;
    rig.until("only the run to remain", async |rig| rig.invoker.running() == 1).await;
    rig.open_gate();
    rig.until("it to end", async |rig| rig.backlog() == 0 && rig.invoker.running() == 0).await;
    accept().await;
    rig.until("the duplicate to be dropped", async |rig| rig.invoker.running() == 0).await;
    assert_eq!((rig.backend.runs(), rig.records().await.len()), (1, 1));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_work_runs_if_its_start_overtakes_the_record_of_its_predecessor() {
    let rig = Rig::start(2).await;
    let (action, backlog) = (rig.action("any", 0).await, &rig.invoker.0.backlog);
    let accept = async |simulate: serde_json::Value| {
        let arguments = RawJson::from(json!({ "simulate": simulate }));
        let call = Invocation { arguments, ..rig.invocation(&action, None) };
        let terms = rig.invoker.call_ordering(&call, "key").await.unwrap();
        rig.invoker.accept_ordered(rig.invoker.admit(call), terms, None).await.unwrap()
    };
    // An activation that fails starts no successor, so that only the start below can.
    let failure = json!({ "answer": { "status": 200, "body": { "error": "no" } } });
    let first = accept(json!({ "until": rig.gate(), "then": failure })).await;
    // The node takes no later delivery, as if the successor's claim had hidden it.
    let inbox = recovery::Inbox::default();
    tokio::spawn(recovery::run(rig.context().groups.clone(), inbox.clone(), |_| true));
    tokio::select! {
        () = Arc::clone(backlog).take_over(inbox) => panic!("the node has stopped"),
        () = rig.until("the predecessor to run", async |rig| rig.backend.runs() == 1) => {}
    }
    let second = accept(json!({})).await;
    rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await.unwrap();
    rig.until("an idle container", async |rig| rig.context().pools.leases() == 1).await;

    let work =
        ActionCall { activation_id: first, ..rig.invoker.new_work(rig.invoker.admit(rig.invocation(&action, None))).0 };
    let pool = rig.context().pool_id(&work, &action);
    // The search gives up if a read takes more than a few milliseconds.
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let successor = loop {
        match OrderedSuccessor::find(backlog, &work, &pool).await {
            Some(successor) => break successor,
            None => assert!(Instant::now() < deadline, "the shard names no successor"),
        }
    };
    let guard = successor.predecessor_guard();
    successor.start(backlog, backlog.lease_warm(&work, &action).unwrap(), backlog.session().unwrap());
    rig.until("the denied start to release its container", async |rig| rig.context().pools.leases() == 1).await;
    assert_eq!(rig.backend.runs(), 2, "the successor has overtaken its predecessor");

    rig.open_gate();
    let has_ended = async |rig: &Rig, id| rig.records().await.iter().any(|record| record.activation_id == id);
    rig.until("the predecessor's record", async |rig| has_ended(rig, first).await).await;
    drop(guard);
    rig.until("the successor's record", async |rig| has_ended(rig, second).await).await;
    rig.stop().await;
}
