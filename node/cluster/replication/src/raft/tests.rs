use std::{sync::atomic::AtomicBool, time::Instant};

use openraft::{
    EntryPayload,
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use protocol::{
    Activation, ActivationId, ActivationStatus,
    activation::Response,
    cluster::ShardMap,
    command::{Accept, Finish, MetaCommand, MetaReply, ShardOp, ShardReply},
    entity::{Parameters, SemVer},
};
use raft_store::{
    Entry, LeaderId, LogId, Membership, MetaChange, Observer, Options, ShardChange, Timers, format::VoteRecord,
};
use whisp_base::clock;

use super::{leader::Leader, *};
use crate::sessions::{lifecycle, recovery, recovery::Inbox};

struct NobodyListens;

impl Observer for NobodyListens {
    fn meta_applied(&self, _changes: &[MetaChange]) {}
    fn shard_applied(&self, _shard: ShardId, _changes: &[ShardChange]) {}
}

async fn start(dir: &std::path::Path) -> Groups {
    start_with(dir, Options::default(), Arc::new(NobodyListens)).await
}

async fn start_with(dir: &std::path::Path, options: Options, observer: Arc<dyn Observer>) -> Groups {
    let store = Store::open(dir, options).expect("a fresh or closed store");
    let timers = GroupTimers { meta: Timers::META, shards: Timers::SHARD };
    Groups::alone(store, 4, timers, observer).await.expect("the groups start")
}

/// Ends `groups` so that their directory can be opened again.
async fn stop(groups: Groups) {
    groups.shutdown().await;
    let store = groups.store().clone();
    drop(groups);
    // Tasks of the groups hold it for some moments more.
    let closed = tokio::task::spawn_blocking(move || store.close(Duration::from_secs(30)));
    closed.await.expect("no panic").expect("nobody keeps the store");
}

fn name() -> EntityName {
    EntityName::new("guest").expect("a name")
}

fn record() -> Activation {
    let now_ms = clock::unix_ms();
    Activation {
        namespace: name(),
        name: name(),
        version: SemVer::FIRST,
        subject: "guest".to_owned(),
        activation_id: ActivationId::new(now_ms),
        cause: None,
        start_ms: now_ms,
        end_ms: Some(now_ms),
        duration_ms: Some(0),
        response: Response { status: ActivationStatus::Success, result: None, size: None },
        logs: Vec::new(),
        annotations: Parameters::default(),
        publish: false,
        filter_name: "guest".into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_panics_has_failed() {
    let dir = tempfile::tempdir().expect("a folder");
    let groups = start(dir.path()).await;
    assert_eq!(groups.failure(), None);
    let raft = groups.hosted(GroupId::Shard(ShardId(2))).expect("a replica");
    raft.external_request(|_| panic!("on purpose")).await.expect("it still runs");
    let failure = tokio::time::timeout(Duration::from_secs(30), groups.failed()).await;
    assert_eq!(failure.expect("the panic is noticed"), "shard 2: panicked");
    drop(raft);
    stop(groups).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_voter_keeps_writing_after_a_transfer_to_a_node_without_a_vote() {
    let dir = tempfile::tempdir().expect("a folder");
    let groups = start(dir.path()).await;
    let (shard, group) = (ShardId(0), GroupId::Shard(ShardId(0)));
    let raft = groups.hosted(group).expect("a replica");
    assert!(crate::membership::reconciler::transfer(&groups, group, &raft, NodeId(9)).await.is_err());
    groups.propose_shard(shard, ShardOp::ExpireKeys).await.expect("the write is committed");
    drop(raft);
    stop(groups).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_one_keeps_its_settings_and_fences_its_earlier_process() {
    let dir = tempfile::tempdir().expect("a folder");
    let first = start(dir.path()).await;
    let settings = first.settings().clone();
    assert_eq!(settings.shards, 4);
    let opened = lifecycle::open(&first, "one").await.expect("a session");
    stop(first).await;

    let second = start(dir.path()).await;
    assert_eq!(second.settings(), &settings);
    let next = lifecycle::open(&second, "one").await.expect("a session");
    assert!(next.incarnation > opened.incarnation);
    assert_eq!(lifecycle::fence_earlier(&second, next, "one").await.expect("fences"), 0);
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_requests_to_replace_an_expired_session_open_one_successor() {
    let dir = tempfile::tempdir().expect("a folder");
    // Neither request is applied before both are proposed.
    let options = Options::default();
    let stalled = Arc::clone(&options.faults.stalled);
    let groups = start_with(dir.path(), options, Arc::new(NobodyListens)).await;
    let expired = lifecycle::open(&groups, "one").await.expect("a session");
    lifecycle::close(&groups).await;

    stalled.store(true, Ordering::Relaxed);
    let mut both = Box::pin(async { tokio::join!(lifecycle::next(&groups, "one"), lifecycle::next(&groups, "one")) });
    assert!(futures_util::poll!(&mut both).is_pending());
    stalled.store(false, Ordering::Relaxed);
    let (first, second) = both.await;
    let incarnations = [first, second].map(|session| session.expect("a session").incarnation);
    assert_eq!(incarnations, [expired.incarnation + 1; 2]);
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_request_at_startup_keeps_the_session_that_it_opened() {
    let dir = tempfile::tempdir().expect("a folder");
    let options = Options::default();
    let stalled = Arc::clone(&options.faults.stalled);
    let groups = start_with(dir.path(), options, Arc::new(NobodyListens)).await;
    let previous = lifecycle::open(&groups, "one").await.expect("a session");

    // The first request times out and is repeated, and both commit once the disk answers.
    stalled.store(true, Ordering::Relaxed);
    let mut opening = Box::pin(lifecycle::open(&groups, "one"));
    assert!(tokio::time::timeout(2 * PROPOSE_TIMEOUT, &mut opening).await.is_err());
    stalled.store(false, Ordering::Relaxed);
    assert_eq!(opening.await.expect("a session").incarnation, previous.incarnation + 1);
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_that_are_to_leave_are_served_until_they_have_left() {
    let dir = tempfile::tempdir().expect("a folder");
    let first = start(dir.path()).await;
    lifecycle::open(&first, "one").await.expect("a session");
    let map = first.setting::<ShardMap>(ShardMap::SETTING).expect("it can be read").expect("it was written");
    let elsewhere = ShardMap(vec![vec![NodeId(2)]; 4]);
    first.change_setting(ShardMap::SETTING, Some(map.revision), &elsewhere).await.expect("it is written");
    stop(first).await;

    // Who has founded nothing opens only what it finds.
    let second = Groups::start(Setup {
        node: NodeId(1),
        store: Store::open(dir.path(), Options::default()).expect("a closed store"),
        peers: Peers::none(),
        address: String::new(),
        timers: Arc::new(super::timers::NodeTimers::fixed(GroupTimers { meta: Timers::META, shards: Timers::SHARD })),
        observer: Arc::new(NobodyListens),
        founding: None,
    });
    let second = second.await.expect("the groups start");
    let session = lifecycle::open(&second, "one").await.expect("a session");
    let fenced = tokio::time::timeout(Duration::from_secs(30), lifecycle::fence_earlier(&second, session, "one")).await;
    fenced.expect("its shards have a quorum").expect("fences");
    second.shutdown().await;
}

/// The log begins with a membership of this node alone, whoever else has joined since.
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_comes_back_leads_nothing_before_it_knows_what_it_knew() {
    const LEFT: u64 = 5;
    let dir = tempfile::tempdir().expect("a folder");
    let groups = start(dir.path()).await;
    let shard = GroupId::Shard(ShardId(0));
    let former = groups.hosted(shard).expect("it is here");
    groups.close(shard);
    former.shutdown().await.expect("it ends");
    groups.store().forget(shard, LEFT).expect("it is forgotten");
    let raft = groups.host().open(shard).await.expect("it is here again");

    let id = |index| LogId::new(LeaderId { term: 3, node_id: 2 }, index);
    let append = async |entries: std::ops::RangeInclusive<u64>| {
        let payload = |index| match index {
            0 => EntryPayload::Membership(Membership::new_with_defaults(vec![[1].into()], [])),
            _ => EntryPayload::Blank,
        };
        let appended = raft.append_entries(AppendEntriesRequest {
            vote: VoteRecord { term: 3, node: 2, committed: true }.into(),
            prev_log_id: entries.start().checked_sub(1).map(id),
            leader_commit: Some(id(*entries.end())),
            entries: entries.map(|index| Entry { log_id: id(index), payload: payload(index) }).collect(),
        });
        assert_eq!(appended.await.expect("it is heard"), AppendEntriesResponse::Success);
    };
    let leads = || matches!(groups.leader(shard), Leader::Here(_));
    append(0..=LEFT - 1).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!leads(), "others may be members by now, and have another leader");
    append(LEFT..=LEFT).await;
    let deadline = Instant::now() + Duration::from_secs(30);
    while !leads() {
        assert!(Instant::now() < deadline, "it is alone for sure");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    groups.shutdown().await;
}

/// Who asked it, as it stands still, would wait half a second each time.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_node_is_not_taken_for_a_leader() {
    const OTHER: NodeId = NodeId(2);
    let dir = tempfile::tempdir().expect("a folder");
    let groups = start(dir.path()).await;
    let shard = GroupId::Shard(ShardId(0));
    groups.close(shard);
    let opened = groups.propose_meta(MetaCommand::OpenSession { node: OTHER, node_name: "two".to_owned() }).await;
    let Ok(MetaReply::SessionOpened { session, .. }) = opened else { panic!("{opened:?}") };
    groups.led_by(shard, Some(OTHER));
    groups.forget_lost_leaders();
    assert!(matches!(groups.leader(shard), Leader::There(OTHER)), "it lives");
    groups.propose_meta(MetaCommand::ExpireSession { session }).await.expect("it is written");
    groups.forget_lost_leaders();
    assert!(!matches!(groups.leader(shard), Leader::There(_)));
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unstarted_work_leaves_an_owner_that_does_not_confirm_it_and_starts_only_once() {
    let dir = tempfile::tempdir().expect("a folder");
    let groups = start(dir.path()).await;
    let (here, shard) = (lifecycle::open(&groups, "one").await.expect("a session"), groups.shard_of(&name()));
    let opened = groups.propose_meta(MetaCommand::OpenSession { node: NodeId(2), node_name: "two".to_owned() }).await;
    let Ok(MetaReply::SessionOpened { session: owner, .. }) = opened else { panic!("{opened:?}") };
    let [unstarted, started] = [record(), record()];
    let id = unstarted.activation_id;
    for (if_lost, started) in [(unstarted, false), (started, true)] {
        let accept = Accept { owner, work: b"work".to_vec(), if_lost, started, backlog_limit: 100 };
        groups.propose_shard(shard, ShardOp::Accept(Arc::new(accept))).await.expect("it is accepted");
    }
    assert_eq!(groups.store().shard(shard).unstarted_work_of(owner, 10).expect("a read"), [(id, 0)]);

    let inbox = Inbox::default();
    tokio::spawn(recovery::run(groups.clone(), inbox.clone(), |_| true));
    let taken = tokio::time::timeout(Duration::from_secs(30), inbox.next()).await.expect("the work moves");
    assert_eq!(taken, [lifecycle::Waiting { id, shard, attempt: 1 }]);
    assert!(!lifecycle::may_start(&groups, shard, id, owner, 0).await);
    assert!(lifecycle::may_start(&groups, shard, id, here, 1).await);
    assert!(groups.store().shard(shard).has_work_of(owner).expect("a read"), "started work stays");
    groups.shutdown().await;
}

/// From the first session on, its disk takes longer than any proposal waits.
struct StallsOnSession(Arc<AtomicBool>);

impl Observer for StallsOnSession {
    fn meta_applied(&self, changes: &[MetaChange]) {
        if changes.iter().any(|change| matches!(change, MetaChange::SessionOpened(_))) {
            self.0.store(true, Ordering::SeqCst);
            let stalled = Arc::clone(&self.0);
            std::thread::spawn(move || {
                std::thread::sleep(PROPOSE_TIMEOUT + Duration::from_millis(500));
                stalled.store(false, Ordering::SeqCst);
            });
        }
    }

    fn shard_applied(&self, _shard: ShardId, _changes: &[ShardChange]) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_disk_delays_the_take_over_of_accepted_work_and_does_not_end_the_start() {
    let dir = tempfile::tempdir().expect("a folder");
    let first = start(dir.path()).await;
    let owner = lifecycle::open(&first, "one").await.expect("a session");
    let shard = first.shard_of(&name());
    let mut accepted = Vec::new();
    for _ in 0..3 {
        let if_lost = record();
        accepted.push(if_lost.activation_id);
        let accept = Accept { owner, work: b"work".to_vec(), if_lost, started: false, backlog_limit: 100 };
        let reply = first.propose_shard(shard, ShardOp::Accept(Arc::new(accept))).await;
        assert!(matches!(reply, Ok(ShardReply::Accepted)), "{reply:?}");
    }
    stop(first).await;

    let options = Options::default();
    let stalls = StallsOnSession(Arc::clone(&options.faults.stalled));
    let second = start_with(dir.path(), options, Arc::new(stalls)).await;
    let session = lifecycle::open(&second, "one").await.expect("a session, though late");
    lifecycle::fence_earlier(&second, session, "one").await.expect("fences, though late");
    let inbox = Inbox::default();
    tokio::spawn(recovery::run(second.clone(), inbox.clone(), |_| true));
    let mut taken_over: Vec<_> = inbox.next().await.iter().map(|waiting| (waiting.id, waiting.attempt)).collect();
    taken_over.sort();
    accepted.sort();
    assert_eq!(taken_over, accepted.into_iter().map(|id| (id, 1)).collect::<Vec<_>>());
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_stands_still_bounds_what_waits_and_what_was_given_up_is_not_written() {
    let dir = tempfile::tempdir().expect("a folder");
    let options = Options::default();
    let stalled = Arc::clone(&options.faults.stalled);
    let groups = start_with(dir.path(), options, Arc::new(NobodyListens)).await;
    let owner = lifecycle::open(&groups, "one").await.expect("a session");
    let shard = groups.shard_of(&name());
    let accept = |bytes: usize| {
        let accept = Accept { owner, work: vec![0; bytes], if_lost: record(), started: false, backlog_limit: 1000 };
        let (groups, op) = (groups.clone(), ShardOp::Accept(Arc::new(accept)));
        async move { groups.propose_shard(shard, op).await }
    };
    let last_log = || groups.report()[1 + usize::from(shard.0)].last_log;
    stalled.store(true, Ordering::SeqCst);
    // As many entries as may be under way, none of which is durable.
    let mut given_up = Vec::new();
    for _ in 0..4 {
        let before = last_log();
        given_up.push(tokio::spawn(accept(1)));
        while last_log() == before {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    given_up.extend((0..20).map(|_| tokio::spawn(accept((2 << 20) - 8192))));
    let (mut timeouts, mut busy) = (0, 0);
    for reply in given_up {
        match reply.await.expect("no panic") {
            Err(ProposeError::Timeout) => timeouts += 1,
            Err(ProposeError::Busy) => busy += 1,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((timeouts, busy), (4 + 16, 4), "32 MiB wait at most");
    stalled.store(false, Ordering::SeqCst);
    let reply = accept(1).await;
    assert!(matches!(reply, Ok(ShardReply::Accepted)), "{reply:?}");
    assert_eq!(groups.store().shard(shard).backlog(&name()).expect("it can be read"), 4 + 1);
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fails_is_told() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut options = Options::default();
    options.faults.fail_flush = Some(100);
    let groups = start_with(dir.path(), options, Arc::new(NobodyListens)).await;
    let session = lifecycle::open(&groups, "one").await.expect("a session");
    let well = tokio::time::timeout(Duration::from_millis(50), groups.failed()).await;
    assert!(well.is_err(), "{well:?}");
    let shard = groups.shard_of(&name());
    let start = || ShardOp::Start { id: ActivationId::new(clock::unix_ms()), session, attempt: 0 };
    while groups.propose_shard(shard, start()).await.is_ok() {}
    let cause = tokio::time::timeout(Duration::from_secs(10), groups.failed()).await.expect("it is seen");
    assert!(cause.contains("a test asked for a failure"), "{cause}");
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_wait_for_company_and_nothing_else_does() {
    let dir = tempfile::tempdir().expect("a folder");
    let groups = start(dir.path()).await;
    let session = lifecycle::open(&groups, "one").await.expect("a session");
    let shard = groups.shard_of(&name());
    let finish = || ShardOp::Finish(Arc::new(Finish { session, record: record().into(), log_parts: 0, store: true }));
    let entries = || groups.store().flush_stats().entries;
    let before = entries();
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..100 {
        let (groups, op) = (groups.clone(), finish());
        waiting.spawn(async move { groups.propose_shard(shard, op).await });
    }
    while let Some(reply) = waiting.join_next().await {
        assert!(matches!(reply.expect("no panic"), Ok(ShardReply::Finished)));
    }
    assert!(entries() - before < 50, "{} entries for 100 records", entries() - before);

    // What cannot wait goes at once and takes the records along: both are in one entry.
    let mut together = false;
    for _ in 0..20 {
        let before = entries();
        let unknown = ShardOp::Start { id: ActivationId::new(clock::unix_ms()), session, attempt: 0 };
        let (record, start) = tokio::join!(groups.propose_shard(shard, finish()), groups.propose_shard(shard, unknown));
        assert!(matches!(record, Ok(ShardReply::Finished)));
        assert!(start.is_ok());
        together |= entries() - before == 1;
    }
    assert!(together, "a record never travelled with a start");
    groups.shutdown().await;
}

mod timeouts {
    use protocol::{
        messages,
        peer::{
            Lane, PeerCall,
            leader::{NotDone, ProposeOps, QueryShard},
        },
    };
    use raft_store::{GroupId, Raft};

    use super::*;
    use crate::raft::leader::LeaderCall;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Unanswered<const WRITES: bool>;

    impl<const WRITES: bool> PeerCall for Unanswered<WRITES> {
        const CALL: protocol::peer::Call = protocol::peer::Call::for_tests(60, Lane::Control);
        type Answer = Result<(), NotDone>;
    }

    impl<const WRITES: bool> LeaderCall for Unanswered<WRITES> {
        type Done = ();

        const WRITES: bool = WRITES;

        fn group(&self) -> GroupId {
            GroupId::Meta
        }

        async fn lead(&self, _: &Groups, _: Raft) -> Self::Answer {
            std::future::pending().await
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_timeout_of_a_write_speaks_of_a_write() {
        let dir = tempfile::tempdir().expect("a folder");
        let groups = start(dir.path()).await;
        let within = Duration::from_millis(200);
        let read = groups.ask(&Unanswered::<{ QueryShard::WRITES }>, within).await.unwrap_err();
        let write = groups.ask(&Unanswered::<{ ProposeOps::WRITES }>, within).await.unwrap_err();
        assert_eq!([read.text(), write.text()], [messages::READ_TIMEOUT, messages::NOT_CONFIRMED]);
        assert!(read.may_pass() && !read.to_string().contains("leader"), "{read}");
        groups.shutdown().await;
    }
}
