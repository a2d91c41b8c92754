//! The benchmark program's commands that measure nothing, and its handling of wrong arguments.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

/// Runs the program in `folder`. Returns its output, or its error output if it fails.
fn run(folder: &Path, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_load")).args(arguments).current_dir(folder).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn report(sections: &Value) -> String {
    let machine = json!({
        "cores": 2, "processor": "a test", "memory_mib": 1024, "kernel": "6", "file_system": "ext4", "load_before": 0.0,
    });
    json!({ "machine": machine, "quick": false, "sections": sections }).to_string()
}

#[test]
fn the_capacity_model_combines_a_report_with_a_simulation() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let row = |system, rate, cpu| json!({ "system": system, "load": "", "per_second": rate, "node_cpu_us": cpu });
    let sections = json!([
        { "name": "scaling", "budgets": [], "rows": [
            row("3 nodes, blocking calls to all", 6_000, 200),
            row("3 nodes, 202s until executed", 100, 800),
        ] },
        { "name": "cluster", "budgets": [], "rows": [
            row("3 nodes, PUT action", 500, 0),
            row("3 nodes, PUT action", 4_000, 0),
            row("blocking call, run where it comes", 0, 300),
            row("blocking call, run by another node", 0, 700),
        ] },
    ]);
    let simulation = json!([{
        "nodes": 10, "cores_per_node": 8, "load": 0.5, "forwards_per_call": 2, "cold_fraction": 0.04,
        "throughput_ratio": 1, "p99_ratio": 1,
    }]);
    fs::write(folder.join("simulation.json"), simulation.to_string()).unwrap();
    let capacity = |sections| {
        fs::write(folder.join("report.json"), report(sections)).unwrap();
        run(folder, &["capacity", "report.json", "--simulation", "simulation.json"])
    };

    let model = capacity(&sections).unwrap();
    for expected in [
        "| Entity writes, which more nodes do not increase | 4,000/s |",
        "| Cold starts | Simulated | 4.00% |",
        // 40 cores at 1,000 + 200 + 2 × 400 µs per call.
        "| Blocking calls per second, 1 ms of function CPU | Computed | 20,000 (shards: 4) |",
        "| 202s per second, 1 ms of function CPU | Computed | 6,400 (shards: 64) |",
    ] {
        assert!(model.contains(expected), "{expected} is not in {model}");
    }
    let mut calibrated = sections.clone();
    let rows = [100, 0, 2_300].map(|cpu| row("calls of warm functions in turn", 0, cpu));
    calibrated.as_array_mut().unwrap().push(json!({ "name": "nodes", "budgets": [], "rows": rows }));
    // Seven further nodes add 100 µs each.
    assert!(capacity(&calibrated).unwrap().contains("1 ms of function CPU | Computed | 14,000 (shards: 3) |"));
    let none = json!([]);
    assert!(capacity(&none).unwrap_err().contains("run `./dev bench cluster scaling`"));
}

#[test]
fn wrong_arguments_fail_before_anything_is_measured() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("other.json"), "{}").unwrap();
    for (arguments, expected) in [
        (&["warm", "--whisp", "missing"][..], "there is no program at"),
        (&["baseline", "--baseline", "missing"], "there is no program at"),
        (&["warm", "--floors", "--json", "missing/report.json"], "cannot write"),
        (&["warm", "--all"], "cannot be used with"),
        (&["catch-up", "--mbit", "0"], "is not in 1..=10000"),
        (&["plot", "missing.json"], "cannot read"),
        (&["plot", "other.json"], "is not a report"),
    ] {
        let error = run(folder.path(), arguments).unwrap_err();
        assert!(error.contains(expected), "{arguments:?}: {error}");
    }
}
