//! A Kubernetes cluster of one node that runs pods: the API server, and the programs that `worker.sh` starts.

use std::{
    fs,
    net::SocketAddr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use cluster_tests::{
    machine,
    servers::{self, ServerProcess},
    wait,
};
use serde_json::json;

use super::kubernetes::Kubernetes;
use crate::{
    compose::engine::with_image,
    packages::{output, repository},
};

/// The name in the documentation. The image is there with the chart's version and `next` as its tags.
const IMAGE: &str = "registry.example.com/whisp";
/// Pods need a process that holds their namespaces.
const PAUSE: &str = "FROM whisp\nENTRYPOINT [\"tini\", \"--\", \"sleep\", \"infinity\"]";

/// The only addresses that the node and its pods have, apart from loopback.
#[derive(Clone, Copy)]
pub struct Network {
    /// The first address of `pods`.
    node: &'static str,
    pods: &'static str,
    services: &'static str,
}

pub const IPV4: Network = Network { node: "10.244.0.1", pods: "10.244.0.0/24", services: "10.96.0.0/24" };
pub const IPV6: Network = Network { node: "fd00:1::1", pods: "fd00:1::/64", services: "fd00:2::/112" };

/// Dropping it kills its pods.
pub struct Worker {
    process: ServerProcess,
    _cgroups: Cgroups,
    pub kubernetes: Kubernetes,
}

/// Runs `test` in [namespaces of its own](machine::own), with a node that has Whisp's image and three volumes.
pub fn with_worker(network: Network, test: impl FnOnce(&Worker) + Send + 'static) {
    let Some(tools) = servers::installed("kubernetes") else { return };
    if !Path::new("/sys/fs/cgroup/memory/tasks").exists() {
        return whisp_testkit::skip("the test confines the kubelet only on cgroup v1");
    }
    let directory = tempfile::tempdir().unwrap();
    let images = directory.path().join("images.tar");
    save_images(images.clone());
    if images.exists() {
        machine::own(move || test(&Worker::start(&tools, network, &images)));
    }
}

/// Builds deploy/Dockerfile. Writes no `archive` if that is skipped.
fn save_images(archive: PathBuf) {
    with_image(move |engine| {
        servers::run(engine.command("docker").args(["build", "--tag=pause", "-"]), PAUSE.as_bytes());
        for tag in [env!("CARGO_PKG_VERSION"), "next"] {
            engine.docker(&["tag", "whisp", &format!("{IMAGE}:{tag}")]);
        }
        output(engine.command("docker").args(["save", "pause", IMAGE, "--output"]).arg(archive));
    });
}

impl Worker {
    fn start(tools: &Path, Network { node, pods, services }: Network, images: &Path) -> Self {
        let (_, prefix) = pods.split_once('/').unwrap();
        // Without a MAC address of its own, the bridge would change it as pods come and go.
        machine::run("ip", &["link", "add", "pods", "up", "address", "02:00:00:00:00:01", "type", "bridge"]);
        machine::run("ip", &["address", "add", &format!("{node}/{prefix}"), "dev", "pods", "nodad"]);
        machine::run("ip", &["route", "add", services, "dev", "pods"]);
        let arguments = [
            format!("--advertise-address={node}"),
            format!("--service-cluster-ip-range={services}"),
            "--kubelet-preferred-address-types=InternalIP".to_owned(),
            // The default from Kubernetes 1.35.
            "--feature-gates=PodTopologyLabelsAdmission=true".to_owned(),
        ];
        let kubernetes = Kubernetes::start_with(tools, &arguments);

        let mut process = ServerProcess::new("kubelet");
        let cgroups = Cgroups::create(process.dir().file_name().unwrap().to_str().unwrap());
        symlink(kubernetes.kubeconfig(), process.dir().join("kubeconfig")).unwrap();
        symlink(images, process.dir().join("images.tar")).unwrap();
        let mut command = Command::new("sh");
        command.args(["-ec", r#"for group in $CGROUPS; do echo $$ >"$group/cgroup.procs"; done; exec "$@""#, "sh"]);
        // Pods end with this PID namespace, even if the test is killed.
        command.args(["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--uts", "--cgroup"]);
        command.arg(repository("cluster-tests/tests/it/helm/worker.sh")).arg(tools).args([node, pods]);
        process.spawn(command.env("CGROUPS", cgroups.0.join(" ")));
        let is_ready = || output(&mut kubernetes.shell("kubectl get nodes")).contains(" Ready ");
        process.wait_until(|| is_ready().then_some(()).ok_or("the node is not ready"));

        let worker = Self { process, _cgroups: cgroups, kubernetes };
        (0..3).for_each(|number| worker.add_volume(number));
        worker
    }

    /// Unlike a `hostPath` volume, a `local` one is subject to `fsGroup`.
    pub fn add_volume(&self, number: u32) {
        let path = self.process.dir().join(format!("volume-{number}"));
        fs::create_dir(&path).unwrap();
        let anywhere = json!([{ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "Exists" }] }]);
        let volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": { "name": format!("volume-{number}") },
            "spec": {
                "capacity": { "storage": "20Gi" },
                "accessModes": ["ReadWriteOnce"],
                "local": { "path": path },
                "nodeAffinity": { "required": { "nodeSelectorTerms": anywhere } },
            },
        });
        servers::run(&mut self.kubernetes.shell("kubectl create -f -"), volume.to_string().as_bytes());
    }

    /// The output of a [shell](Kubernetes::shell) script that must succeed.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        output(&mut self.kubernetes.shell(script))
    }

    /// The API's address in an object such as `svc/whisp`, whose IP address is at the JSON path `field`.
    pub fn api_address(&self, object: &str, field: &str) -> SocketAddr {
        SocketAddr::new(self.run(&format!("kubectl get {object} -o jsonpath={{{field}}}")).parse().unwrap(), 3233)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let script = "kubectl get pods; kubectl events --types=Warning; \
                          kubectl logs --prefix --tail=40 --selector=app.kubernetes.io/instance=whisp";
            let _ = self.kubernetes.shell(script).status();
        }
    }
}

/// A new group below the test's own, in each hierarchy. Dropping it removes them once they are empty.
struct Cgroups(Vec<String>);

impl Cgroups {
    fn create(name: &str) -> Self {
        let mut groups = Self(Vec::new());
        for membership in fs::read_to_string("/proc/self/cgroup").unwrap().lines() {
            let (controllers, own) = membership.split_once(':').unwrap().1.split_once(':').unwrap();
            let hierarchy = if controllers.is_empty() { "unified" } else { controllers.trim_start_matches("name=") };
            let parent = format!("/sys/fs/cgroup/{hierarchy}{own}");
            if !Path::new(&parent).exists() {
                continue;
            }
            let group = format!("{parent}/{name}");
            fs::create_dir(&group).unwrap();
            groups.0.push(group.clone());
            // A new cpuset is empty and accepts no process.
            for file in ["cpuset.cpus", "cpuset.mems"].into_iter().filter(|_| hierarchy == "cpuset") {
                fs::write(format!("{group}/{file}"), fs::read(format!("{parent}/{file}")).unwrap()).unwrap();
            }
        }
        groups
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        let remove = || {
            self.0.iter().filter(|group| Path::new(group).exists()).all(|group| {
                let removed = Command::new("find").args([group, "-depth", "-type", "d", "-delete"]).output();
                removed.is_ok_and(|output| output.status.success())
            })
        };
        wait::until(Duration::from_secs(60), "the pods' processes to end", remove);
    }
}
