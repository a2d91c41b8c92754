use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;

use super::{queue::CAPACITY, report::REPORTED_FOR, *};

const SECOND: Duration = Duration::from_secs(1);
/// Reconciling this key takes a minute.
const SLOW: usize = 100;

fn new_loop() -> &'static BackgroundLoop {
    Box::leak(Box::new(BackgroundLoop::new("test", LoopScope::Node)))
}

#[derive(Default)]
struct State {
    stored: Vec<usize>,
    panicking: BTreeSet<usize>,
    failing: BTreeSet<usize>,
    full_passes: usize,
    attempts: usize,
    done: Vec<usize>,
}

#[derive(Clone)]
struct Rig {
    owner: &'static BackgroundLoop,
    queue: WorkQueue<usize>,
    state: Arc<Mutex<State>>,
}

impl Controller for Rig {
    type Key = usize;

    async fn full_pass(&self) -> Result<Vec<usize>, PassError> {
        let mut state = self.state.lock();
        state.full_passes += 1;
        Ok(state.stored.clone())
    }

    async fn reconcile(&self, keys: &[usize]) -> Result<(), PassError> {
        if keys.contains(&SLOW) {
            sleep(60 * SECOND).await;
        }
        let mut state = self.state.lock();
        state.attempts += 1;
        assert!(!keys.iter().any(|key| state.panicking.contains(key)), "on purpose");
        if keys.iter().any(|key| state.failing.contains(key)) {
            return Err("on purpose".into());
        }
        state.done.extend(keys);
        Ok(())
    }
}

impl Rig {
    fn new(state: State) -> Self {
        Self { owner: new_loop(), queue: WorkQueue::default(), state: Arc::new(Mutex::new(state)) }
    }

    fn start(&self) -> JoinHandle<()> {
        self.owner.spawn(
            &Handle::current(),
            self.clone(),
            |rig| async move { rig.owner.control(&rig, &rig.queue).await },
        )
    }

    async fn done_within(&self, time: Duration) -> Vec<usize> {
        sleep(time).await;
        std::mem::take(&mut self.state.lock().done)
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_restarts_its_loop_with_backoff_and_is_reported_for_a_while() {
    let (owner, began, mut starts) = (new_loop(), Instant::now(), Vec::new());
    assert_eq!(owner.recent_panic(), None);
    let start = || {
        starts.push(began.elapsed().as_millis());
        let count = starts.len();
        blocking(move || assert!(count > 3, "on purpose"))
    };
    owner.supervise(start).await;
    assert_eq!(starts, [0, 100, 300, 700]);
    assert_eq!(owner.recent_panic().unwrap(), "test was restarted");
    sleep(REPORTED_FOR).await;
    assert_eq!(owner.recent_panic(), None);
}

#[tokio::test(start_paused = true)]
async fn only_changed_keys_are_reconciled_between_full_passes() {
    let rig = Rig::new(State { stored: vec![1, 2, 3], ..State::default() });
    rig.start();
    assert_eq!(rig.done_within(SECOND).await, [1, 2, 3]);
    rig.queue.extend([2, 2]);
    assert_eq!(rig.done_within(FULL_PASS_INTERVAL / 2).await, [2]);
    assert_eq!(rig.state.lock().full_passes, 1);
    assert_eq!(rig.done_within(FULL_PASS_INTERVAL / 2).await, [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn an_overflow_and_a_restart_lead_to_a_full_pass() {
    let rig = Rig::new(State { stored: vec![1], ..State::default() });
    let task = rig.start();
    assert_eq!(rig.done_within(SECOND).await, [1]);
    rig.queue.extend(0..=CAPACITY);
    assert_eq!(rig.done_within(SECOND).await, [1]);
    task.abort();
    task.await.unwrap_err();
    rig.queue.extend([2]);
    rig.start();
    assert_eq!(rig.done_within(SECOND).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_panics_is_set_aside_while_the_others_continue() {
    let rig = Rig::new(State { stored: vec![1, 2, 3], panicking: [2].into(), ..State::default() });
    rig.start();
    assert_eq!(rig.done_within(300 * SECOND).await, [1, 3]);
    assert_eq!(rig.owner.recent_panic().unwrap(), "test has set aside 2");
    assert!(rig.state.lock().attempts < 20, "the key backs off");
    rig.queue.extend([2, 4]);
    assert_eq!(rig.done_within(SECOND).await, [4]);

    rig.state.lock().panicking.clear();
    assert_eq!(rig.done_within(62 * SECOND).await, [2]);
    assert_eq!(rig.owner.recent_panic().unwrap(), "test was restarted");
    assert_eq!(rig.state.lock().full_passes, 1);
}

#[tokio::test(start_paused = true)]
async fn a_failed_key_is_retried_with_backoff() {
    let rig = Rig::new(State { stored: vec![1], failing: [1].into(), ..State::default() });
    rig.start();
    assert!(rig.done_within(SECOND).await.is_empty());
    assert_eq!(rig.state.lock().attempts, 5);
    rig.state.lock().failing.clear();
    assert_eq!(rig.done_within(10 * SECOND).await, [1]);
    assert_eq!(rig.owner.recent_panic(), None);
}

#[tokio::test(start_paused = true)]
async fn a_slow_key_delays_no_other_and_runs_again_if_it_changes_meanwhile() {
    let rig = Rig::new(State { stored: vec![SLOW], ..State::default() });
    rig.start();
    sleep(SECOND).await;
    rig.queue.extend([1, SLOW]);
    assert_eq!(rig.done_within(SECOND).await, [1]);
    assert_eq!(rig.done_within(100 * SECOND).await, [SLOW]);
    assert_eq!(rig.done_within(100 * SECOND).await, [SLOW]);
}
