//! The autoscaling of compute pods. KEDA does not run here, so promtool evaluates its query.

use std::{fs, path::Path, process::Command};

use cluster_tests::servers;
use serde_json::{Value, json};

use super::{Kubernetes, upgrade_as_documented};
use crate::packages::output;

#[test]
fn the_autoscaler_asks_for_the_capacity_that_the_stateful_set_lacks() {
    let (Some(tools), Some(promtool)) = (servers::installed("kubernetes"), servers::installed("promtool")) else {
        return;
    };
    let mut kubernetes = Kubernetes::start(&tools);
    kubernetes.define_kind("monitoring.coreos.com/v1", "PodMonitor");
    kubernetes.define_kind("keda.sh/v1alpha1", "ScaledObject");
    let scaler = || kubernetes.find("apis/keda.sh/v1alpha1", "scaledobjects/whisp").unwrap()["spec"].take();

    upgrade_as_documented(&kubernetes, "Autoscaling", "");
    for (demand_gb, pods) in [(0, 0.0), (4, 0.0), (12, 2.25)] {
        assert_wanted_pods(&promtool, &scaler(), demand_gb, pods);
    }

    let target = format!("deployments/{}", scaler()["scaleTargetRef"]["name"].as_str().unwrap());
    output(&mut kubernetes.shell(&format!("kubectl scale {target} --replicas=3")));
    let data_only = "--set config.node_role=data,compute.autoscaling.minReplicas=1,compute.memory=512MB";
    upgrade_as_documented(&kubernetes, "Autoscaling", data_only);
    assert_wanted_pods(&promtool, &scaler(), 4, 10.0);
    let deployment = kubernetes.find("apis/apps/v1", &target).unwrap();
    assert_eq!(deployment["spec"]["replicas"], 3, "an upgrade must not undo the autoscaler's choice");
}

/// The StatefulSet has 6 GB, and a compute pod has half of the demand.
#[track_caller]
fn assert_wanted_pods(promtool: &Path, scaler: &Value, demand_gb: u64, pods: f64) {
    let series = [
        (r#"limit_bytes{job="whisp/whisp"}"#, 6),
        (r#"limit_bytes{job="whisp/whisp", node_role="compute"}"#, 4),
        (r#"wanted_bytes{job="whisp/whisp"}"#, demand_gb / 2),
        (r#"wanted_bytes{job="whisp/whisp", node_role="compute"}"#, demand_gb / 2),
        (r#"wanted_bytes{job="other/whisp"}"#, 100),
    ];
    let series = series.map(
        |(name, gb)| json!({ "series": format!("node_container_memory_{name}"), "values": (gb << 30).to_string() }),
    );
    let query = &scaler["triggers"][0]["metadata"]["query"];
    let expected = json!({ "expr": query, "eval_time": "0m", "exp_samples": [{ "labels": "{}", "value": pods }] });
    let tests = json!({ "tests": [{ "interval": "1m", "input_series": series, "promql_expr_test": [expected] }] });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, tests.to_string()).unwrap();
    output(Command::new(promtool.join("promtool")).args(["test", "rules"]).arg(file.path()));
}
