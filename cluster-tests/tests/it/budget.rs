//! The system calls and allocations that a node spends on a call. A change that needs more must raise its budget here.
//!
//! The node has one core, so it does not poll for a response, and has the same threads on every machine. A pause
//! after each call gives every record a batch of its own, however fast the machine is. Polling for the record instead
//! would add its requests to the counts.

mod alone {
    use std::{
        fs,
        io::{BufRead, BufReader},
        path::Path,
        process::{Command, Stdio},
        thread,
        time::Duration,
    };

    use cluster_tests::{
        client::ActionOptions,
        node::{Options, TestNode, program},
        servers,
    };
    use rustix::{
        process::{Pid, Signal, kill_process},
        thread::{CpuSet, sched_getcpu, sched_setaffinity},
    };
    use serde_json::json;

    const CALLS: u32 = 1000;
    /// What a call may take beyond the counts below.
    const TOLERANCE: f64 = 1.1;
    /// It outlasts the delay of a batch of records, and its commit.
    const PAUSE: Duration = Duration::from_millis(12);

    #[derive(Debug)]
    struct Cost {
        system_calls: f64,
        allocations: f64,
    }

    const WARM_CALL: Cost = Cost { system_calls: 33.4, allocations: 179.0 };
    const ACCEPTED_CALL: Cost = Cost { system_calls: 49.2, allocations: 290.0 };

    /// The mean cost of `call`.
    fn measure(strace: &Path, node: &TestNode, counter: &Path, call: impl Fn()) -> Cost {
        let allocations = || u64::from_ne_bytes(fs::read(counter).unwrap().try_into().unwrap());
        let repeat = |count| (0..count).for_each(|_| (call(), thread::sleep(PAUSE)).0);
        repeat(40);

        let summary = counter.with_extension("strace");
        let mut tracer = Command::new(strace);
        tracer.args(["--summary-only", "--summary-columns=calls,name", "--follow-forks", "--output"]).arg(&summary);
        let mut tracer = tracer.arg(format!("--attach={}", node.pid())).stderr(Stdio::piped()).spawn().unwrap();
        let mut messages = BufReader::new(tracer.stderr.take().unwrap()).lines();
        let message = messages.next().unwrap().unwrap();
        assert!(message.contains("attached"), "{message}");
        let before = allocations();
        repeat(CALLS);
        let allocations = allocations() - before;
        kill_process(Pid::from_child(&tracer), Signal::INT).unwrap();
        messages.for_each(drop);
        tracer.wait().unwrap();

        let summary = fs::read_to_string(summary).unwrap();
        eprintln!("{summary}");
        let total: f64 = summary.lines().find_map(|line| line.strip_suffix("total")).unwrap().trim().parse().unwrap();
        Cost { system_calls: total / f64::from(CALLS), allocations: allocations as f64 / f64::from(CALLS) }
    }

    #[test]
    fn warm_and_accepted_calls_stay_within_their_budgets() {
        let Some(strace) = servers::program("strace") else { return };
        let mut core = CpuSet::new();
        core.set(sched_getcpu());
        sched_setaffinity(None, &core).unwrap();

        let folder = tempfile::tempdir().unwrap();
        let counter = folder.path().join("allocations");
        fs::write(&counter, []).unwrap();
        let environment = vec![("WHISP_TEST_ALLOCATIONS", counter.display().to_string())];
        let config = "[containers]\nprewarm = []\n".to_owned();
        let node = TestNode::start(program(), Options { environment, config, ..Options::default() });
        let api = node.api();
        api.put_action("noop", "nodejs:default", "const main = () => ({ ok: true })", ActionOptions::default());

        let arguments = json!({ "name": "budget" });
        let warm = measure(&strace, &node, &counter, || drop(api.invoke("noop", &arguments).expect(200)));
        let accepted = measure(&strace, &node, &counter, || drop(api.fire("noop", &arguments)));
        eprintln!("a warm call: {warm:?}\na 202: {accepted:?}");
        for (name, cost, budget) in [("a warm call", warm, WARM_CALL), ("a 202", accepted, ACCEPTED_CALL)] {
            let ratios = [cost.system_calls / budget.system_calls, cost.allocations / budget.allocations];
            // The lower bound shows that the counters work.
            assert!(ratios.iter().all(|ratio| (0.5..=TOLERANCE).contains(ratio)), "{name}: {cost:?}, not {budget:?}");
        }
    }
}
