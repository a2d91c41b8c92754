//! The limits on the arguments and records that wait.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn records_that_wait_are_bounded_by_their_bytes() {
    let rig = Rig::start(1).await;
    let action = rig.action("quick", 0).await;
    let small = match rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await.expect("it runs") {
        Invoked::Done(record) => Arc::unwrap_or_clone(record),
        Invoked::Accepted(id) => panic!("{id} was waited for"),
    };
    let large = Activation { logs: vec!["l".repeat(1 << 20); 40], ..small.clone() };
    let records = &rig.context().records;
    let first = records.place(&large, false).await;
    let second = records.place(&large, false);
    assert!(tokio::time::timeout(Duration::from_millis(50), second).await.is_err(), "80 MiB do not wait");
    let beside = tokio::time::timeout(WAIT_TIMEOUT, records.place(&small, false)).await;
    assert!(beside.is_ok(), "but small ones do beside it");
    drop((first, beside));
    drop(tokio::time::timeout(WAIT_TIMEOUT, records.place(&large, false)).await.expect("the first one is written"));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_whose_record_would_find_no_room_is_refused_before_it_runs() {
    let rig = Rig::with(Options { outbox: 16 << 10, ..Options::default() }, 1).await;
    let action = rig.action("quick", 0).await;
    let call = || rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT)));
    // The cluster takes this node for gone: its shard takes no records until there is another session.
    let groups = &rig.context().groups;
    let (shard, session) = (groups.shard_of(&guest()), groups.session().expect("it has one"));
    groups.propose_shard(shard, ShardOp::Fence { session, node_name: "one".into() }).await.expect("it is fenced");
    let mut answered = 0;
    let refused = loop {
        match call().await {
            Ok(_) => answered += 1,
            Err(refused) => break refused,
        }
        rig.until("its record to wait on the disk", async |_| {
            groups.store().kept_for_later(shard, false, 1000).expect("it can be read").len() == answered
        })
        .await;
    };
    assert!(matches!(refused, InvocationError::RecordsWait), "{refused:?}");
    assert!(answered > 0, "there was room");

    let store_activations = async |store_activations| {
        let limits = NamespaceLimits { store_activations, ..NamespaceLimits::default() };
        let put = MetaOp::Put { key: MetaKey::Limits(guest()), value: codec::encode(&limits), list: None };
        let write = MetaCommand::Write(MetaTxn { ops: vec![put], ..MetaTxn::default() });
        groups.propose_meta(write).await.expect("it is written");
    };
    store_activations(Some(false)).await;
    call().await.expect("it leaves no record");
    store_activations(None).await;
    assert!(call().await.is_err(), "it would leave one");

    lifecycle::open(groups, "one").await.expect("the next session");
    let sending = tokio::spawn(rig.context().records.clone().send_kept());
    rig.until("calls to go on", async |_| call().await.is_ok()).await;
    rig.until("a record of each", async |rig| rig.records().await.len() == answered + 1).await;
    assert_eq!(rig.backend.runs(), answered + 2, "a refused one ran");
    sending.abort();
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn arguments_in_memory_are_bounded_by_their_bytes() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    let with = |bytes: usize, blocking| {
        let mut call = rig.invocation(&action, blocking);
        call.arguments = RawJson::from(json!({ "text": "x".repeat(bytes) }));
        rig.invoker.invoke(call)
    };
    let others = rig.context().arguments.try_reserve("other", ARGUMENT_BYTES - (64 << 10));
    for blocking in [None, Some(WAIT_TIMEOUT)] {
        let refused = with(100 << 10, blocking).await;
        assert!(matches!(refused, Err(InvocationError::Overloaded)), "{refused:?}");
        with(UNCOUNTED / 2, blocking).await.expect("little is not counted");
        // One after another there is room for any number.
        for _ in 0..3 {
            with(40 << 10, blocking).await.expect("there is room for one");
        }
    }
    drop(others.expect("nobody else has any"));
    with(100 << 10, None).await.expect("there is room again");
    rig.stop().await;
}
