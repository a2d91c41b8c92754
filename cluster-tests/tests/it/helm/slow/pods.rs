//! The chart's pods on one machine, under a real kubelet.

use std::{
    collections::HashSet,
    net::SocketAddr,
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api},
    wait,
};
use serde_json::{Value, json};

use super::TIMEOUT;
use crate::{
    helm::worker::{IPV4, IPV6, Worker, with_worker},
    packages::{assert_builds_apps, documented},
};

const PODS: [&str; 3] = ["whisp-0", "whisp-1", "whisp-2"];
const UPGRADE: &str = "helm upgrade whisp deploy/helm/whisp --reuse-values";

/// Shows that it reaches the cluster's DNS server and its node's API, has not kept the pod's groups, and can write more
/// than fits into its memory.
const INSPECT: &str = "
import os, socket, tempfile, urllib.request
def main(args):
    with tempfile.TemporaryFile() as file:
        written = sum(file.write(bytes(1 << 20)) for _ in range(150))
    return {
        'written_mb': written >> 20,
        'dns': bool(socket.getaddrinfo('whisp.whisp', 3233)),
        'api': urllib.request.urlopen(os.environ['__OW_API_HOST'] + '/ping', timeout=30).status,
        'groups': os.getgroups(),
    }
";
const ECHO: &str = "import time\ndef main(args):\n    time.sleep(0.2)\n    return args";
const JOB: &str = "import time\ndef main(args):\n    time.sleep(5)\n    return {}";
/// They fit beside the StatefulSet on a machine with two cores.
const SMALL_COMPUTE_PODS: &str = "compute.resources.requests.cpu=300m,compute.resources.requests.memory=1Gi";

#[test]
fn no_call_fails_during_a_rolling_upgrade_or_the_deletion_of_a_pod() {
    with_worker(IPV4, |worker| {
        let (service, key) = install(worker, "podSecurityContext.fsGroup=2000");
        let accepted = under_load(service, &key, || {
            worker.run(&format!("{UPGRADE} --set image.tag=next"));
            wait_for_pods(worker);
            worker.run("kubectl delete pod whisp-0 --timeout=3m");
            wait_for_pods(worker);
        });
        assert_succeed(&Api::new(service, &key), accepted);
        let images = worker.run("kubectl get pods -o jsonpath={.items[*].spec.containers[0].image}");
        assert_eq!(images.matches("whisp:next").count(), 3, "{images}");
        assert_each_pod_runs_actions(worker, &key);
        assert_builds_apps(&key, |command| worker.run(&format!("kubectl exec -i whisp-0 -- {command}")));
    });
}

#[test]
fn pods_with_only_ipv6_return_after_a_kill_a_token_rotation_and_the_deletion_of_all() {
    with_worker(IPV6, |worker| {
        let (_, key) = install(worker, "podSecurityContext.fsGroup=2000,podSecurityContext.fsGroupChangePolicy=Always");
        // The kubelet sends SIGKILL before the node has stopped its paused containers.
        worker.run("kubectl delete pod whisp-1 --grace-period=1 --timeout=3m");
        wait_for_pods(worker);
        assert!(worker.run("kubectl logs whisp-1").contains("the data key was accessible to its group"));
        assert_each_pod_runs_actions(worker, &key);

        // All pods come back at once, with other addresses and the new token.
        worker.run(&documented("operate/kubernetes.md", "Rotate it"));
        worker.run("kubectl delete pods --all --timeout=3m");
        wait_for_pods(worker);
        assert_each_pod_runs_actions(worker, &key);

        worker.run(&format!("{UPGRADE} --set compute.replicas=1,{SMALL_COMPUTE_PODS}"));
        wait_for_compute_nodes(worker, 1);
    });
}

#[test]
fn no_call_fails_while_compute_pods_scale_from_zero_to_three_and_back() {
    with_worker(IPV4, |worker| {
        worker.run("kubectl label node worker topology.kubernetes.io/zone=east");
        // A CPU request is also a weight, so a larger one would starve the compute pods.
        let small = "config.containers.memory=512MB,resources.requests.cpu=300m";
        let settings = format!("zones.enabled=true,{small},{SMALL_COMPUTE_PODS}");
        let (service, key) = install(worker, &settings);
        let api = Api::new(service, &key);
        api.put_action("job", "python:default", JOB, ActionOptions::default());
        // More than the StatefulSet can run at once.
        let burst = || (0..24).map(|_| api.fire("job", &json!({}))).collect::<Vec<_>>();
        let accepted = under_load(service, &key, || {
            worker.run(&documented("operate/kubernetes.md", "Compute pods"));
            let nodes = wait_for_compute_nodes(worker, 3);
            assert!(nodes.iter().all(|node| node["zone"] == "east"), "{nodes:?}");
            let endpoints = worker.run("kubectl get endpointslices -o jsonpath={..targetRef.name}");
            assert!(endpoints.contains("whisp-0") && !endpoints.contains("compute"), "{endpoints}");
            assert_eq!(worker.run("kubectl get pdb whisp -o jsonpath={.status.expectedPods}"), "3");

            assert_succeed(&api, burst());
            for node in nodes.iter().filter(|node| node["role"] == "compute") {
                let log = worker.run(&format!("kubectl logs {}", node["name"]));
                assert!(log.contains("_alice_job"), "no job ran on {node}");
            }

            let running = burst();
            worker.run(&format!("{UPGRADE} --set compute.replicas=0"));
            wait::until(TIMEOUT, "the compute pods to end", || !worker.run("kubectl get pods").contains("compute"));
            wait_for_compute_nodes(worker, 0);
            assert_succeed(&api, running);
        });
        assert_succeed(&api, accepted);
        wait_for_pods(worker);

        worker.run("kubectl label node worker topology.kubernetes.io/zone-");
        worker.run(&format!("{UPGRADE} --set compute.replicas=1"));
        wait::until(TIMEOUT, "a pod without a zone to say so", || {
            worker.run("kubectl get pods -o jsonpath={..terminated.message}").contains("the pod has no label")
        });
    });
}

/// Returns all nodes, once they are the StatefulSet's and `count` live compute nodes.
fn wait_for_compute_nodes(worker: &Worker, count: usize) -> Vec<Value> {
    wait::eventually(TIMEOUT, "the compute nodes", || {
        let list = worker.run("kubectl exec whisp-0 -- whisp node list --json");
        let nodes: Vec<Value> = serde_json::from_str(&list).unwrap();
        let live = nodes.iter().filter(|node| node["role"] == "compute" && node["state"] == "live").count();
        if live == count && nodes.len() == PODS.len() + count { Ok(nodes) } else { Err(list) }
    })
}

#[track_caller]
fn assert_succeed(api: &Api, ids: impl IntoIterator<Item = String>) {
    for id in ids {
        let record = api.record(&id, TIMEOUT);
        assert_eq!(record["response"]["success"], true, "{record}");
    }
}

/// Follows the documentation, and creates the actions. Returns the Service's address and a user's key.
fn install(worker: &Worker, settings: &str) -> (SocketAddr, String) {
    let commands = documented("operate/kubernetes.md", "Install");
    let command = |part| commands.lines().find(|line| line.contains(part)).unwrap();
    worker.run(&format!("{} --set antiAffinity=preferred,{settings}", command("helm install")));
    worker.run(&format!("{} --timeout=3m", command("rollout status")));
    let key = worker.run(command("user create"));
    let service = worker.api_address("service/whisp", ".spec.clusterIP");
    let api = Api::new(service, &key);
    wait::eventually(TIMEOUT, "kube-proxy to route to the pods", || api.request("GET", "//ping", None));
    for (name, code) in [("inspect", INSPECT), ("echo", ECHO)] {
        api.put_action(
            name,
            "python:default",
            code,
            ActionOptions { memory_mb: Some(128), ..ActionOptions::default() },
        );
    }
    assert_each_pod_runs_actions(worker, &key);
    (service, key)
}

/// Waits until all pods are of the current revision and ready, and checks that none has crashed.
fn wait_for_pods(worker: &Worker) {
    wait::eventually(2 * TIMEOUT, "the pods", || {
        let set = worker.kubernetes.stateful_set();
        let is_ready = |name: &&str| {
            worker.kubernetes.find("api/v1", &format!("pods/{name}")).is_some_and(|pod| {
                let container = &pod["status"]["containerStatuses"][0];
                assert!(container["restartCount"].as_u64().unwrap_or(0) == 0, "{name} crashed: {container}");
                pod["metadata"]["labels"]["controller-revision-hash"] == set["status"]["updateRevision"]
                    && pod["metadata"]["deletionTimestamp"].is_null()
                    && container["ready"] == true
            })
        };
        let is_current = set["status"]["observedGeneration"] == set["metadata"]["generation"];
        if is_current && PODS.iter().all(is_ready) { Ok(()) } else { Err(set["status"].clone()) }
    });
}

#[track_caller]
fn assert_each_pod_runs_actions(worker: &Worker, key: &str) {
    for pod in PODS {
        let whisp = |arguments| -> Value {
            serde_json::from_str(&worker.run(&format!("kubectl exec {pod} -- whisp {arguments} --json"))).unwrap()
        };
        wait::eventually(TIMEOUT, "gossip to list all pods", || {
            let nodes = whisp("node list");
            let live = nodes.as_array().unwrap().iter().filter(|node| node["state"] == "live");
            if live.count() == 2 { Ok(()) } else { Err(nodes) }
        });
        let api = Api::new(worker.api_address(&format!("pod/{pod}"), ".status.podIP"), key);
        let result = api.invoke("inspect", &json!({})).expect(200)["response"]["result"].take();
        assert_eq!(result, json!({ "written_mb": 150, "dns": true, "api": 200, "groups": [] }), "{pod}");
        // Among other things, the kernel enforces the memory limits.
        assert_eq!(whisp("status")["backend"]["warnings"], json!([]), "{pod}");
    }
}

/// Runs `change` while clients call the Service, none of which retries. Returns the IDs of the non-blocking calls.
fn under_load(service: SocketAddr, key: &str, change: impl FnOnce()) -> HashSet<String> {
    let repeat = |stop: Receiver<()>, call: &mut dyn FnMut()| {
        while stop.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
            call();
        }
    };
    let invoke = |api: &Api| {
        let arguments = json!({ "n": rand::random::<u32>() });
        assert_eq!(api.invoke("echo", &arguments).expect(200)["response"]["result"], arguments);
    };
    let mut accepted = HashSet::new();
    thread::scope(|scope| {
        // The clients stop when the senders are dropped, also by a panic.
        let [(_first, kept), (_second, fresh), (_third, queued)] = [(); 3].map(|()| channel());
        let (api, accepted) = (Api::new(service, key), &mut accepted);
        scope.spawn(move || repeat(kept, &mut || invoke(&api)));
        scope.spawn(move || repeat(fresh, &mut || invoke(&Api::new(service, key))));
        scope.spawn(move || {
            repeat(queued, &mut || assert!(accepted.insert(Api::new(service, key).fire("echo", &json!({})))));
        });
        change();
    });
    assert!(!accepted.is_empty());
    accepted
}
