//! Installs and upgrades the chart, and runs the containers that it describes in Docker.

mod compute;
mod pods;

use std::{fs, net::SocketAddr, time::Duration};

use cluster_tests::{client::Api, servers, wait};
use serde_json::{Value, json};

use super::kubernetes::Kubernetes;
use crate::{
    compose::engine::{Engine, with_image},
    packages::{documented, documented_block, failure, output},
};

const TIMEOUT: Duration = Duration::from_secs(180);
const UPGRADE: &str = "helm upgrade --install whisp deploy/helm/whisp --create-namespace --set image.repository=whisp";

#[test]
fn the_chart_installs_and_upgrades_and_keeps_its_token() {
    let Some(tools) = servers::installed("kubernetes") else { return };
    let mut kubernetes = Kubernetes::start(&tools);
    kubernetes.define_kind("monitoring.coreos.com/v1", "PodMonitor");
    kubernetes.define_kind("monitoring.coreos.com/v1", "PrometheusRule");
    let upgrade = |settings: &str| output(&mut kubernetes.shell(&format!("{UPGRADE} {settings}")));
    output(&mut kubernetes.shell("helm lint --strict deploy/helm/whisp --set image.repository=whisp"));
    for (settings, expected) in [
        ("image.repository=", "set image.repository"),
        ("replicas=0", "replicas"),
        ("replicaCount=5", "replicaCount"),
        ("config.cluster.token=0123456789abcdef", "token"),
        ("config.cluster.leave_on_stop=true", "leave_on_stop"),
        ("config.node_role=compute", "node_role"),
        ("compute.autoscaling.enabled=true", "set monitoring.enabled"),
        ("compute.autoscaling.enabled=true,monitoring.enabled=true", "set compute.autoscaling.prometheus"),
        ("compute.autoscaling.enabled=true,compute.autoscaling.minReplicas=11", "exceeds maxReplicas"),
        ("compute.autoscaling.enabled=true,config.node_role=data", "minReplicas to at least 1"),
        ("ingress.apps.enabled=true", "needs ingress.enabled"),
        ("ingress.enabled=true,ingress.host=fn.test,ingress.apps.enabled=true", "set config.http.apps_domain"),
        ("ingress.enabled=true", "set ingress.host"),
        ("ingress.enabled=true,ingress.host=fn.test", "set ingress.tlsSecret"),
        ("monitoring.enabled=true,monitoring.rules=alerts.yml", "use --set-file"),
    ] {
        let error = failure(&mut kubernetes.shell(&format!("{UPGRADE} --set {settings}")));
        assert!(error.contains(expected), "{settings}: {error}");
    }

    let commands = documented("operate/kubernetes.md", "Install");
    output(&mut kubernetes.shell(commands.lines().find(|line| line.starts_with("helm")).unwrap()));
    let pod = || kubernetes.stateful_set()["spec"]["template"].take();
    let image = concat!("registry.example.com/whisp:", env!("CARGO_PKG_VERSION"));
    assert_eq!(pod()["spec"]["containers"][0]["image"], image, "Chart.yaml has another appVersion");
    let token = kubernetes.secret("whisp-token", "token");
    assert_eq!(token.len(), 64);
    assert_selects_the_pods(&kubernetes);
    assert_only_starting_voters_wait_to_catch_up(&kubernetes);
    assert_eq!(kubernetes.find("apis/networking.k8s.io/v1", "ingresses/whisp"), None);

    // Kubernetes restarts the pods if, and only if, their template changes.
    upgrade("");
    let before = pod();
    upgrade("--set replicas=5,compute.replicas=2,compute.memory=1GB,compute.nodeSelector.spot=yes");
    assert_eq!((&kubernetes.stateful_set()["spec"]["replicas"], &pod()), (&json!(5), &before));
    upgrade("--set config.containers.memory=1GB");
    assert_ne!(pod(), before);

    assert_optional_objects(&kubernetes);
    assert_routes_apps(&kubernetes);
    for command in ["helm rollback whisp 1", "helm uninstall whisp", UPGRADE] {
        output(&mut kubernetes.shell(command));
        assert_eq!(kubernetes.secret("whisp-token", "token"), token, "after {command}");
    }
    upgrade("--set token.existingSecret=mine");
    assert_eq!(pod()["spec"]["containers"][0]["env"][3]["valueFrom"]["secretKeyRef"]["name"], "mine");
    // A second release, whose name is valid for Helm but not for a Service.
    output(&mut kubernetes.shell(&UPGRADE.replacen("whisp", &format!("1.{}", "x".repeat(51)), 1)));
}

fn assert_selects_the_pods(kubernetes: &Kubernetes) {
    let set = kubernetes.stateful_set()["spec"].take();
    let spec = |api, path: &str| kubernetes.find(api, path).unwrap()["spec"].take();
    let peers = spec("api/v1", &format!("services/{}", set["serviceName"].as_str().unwrap()));
    assert_eq!(json!([peers["clusterIP"], peers["publishNotReadyAddresses"]]), json!(["None", true]));
    let rules = &set["template"]["spec"]["affinity"]["podAntiAffinity"];
    for selector in [
        &peers["selector"],
        &spec("api/v1", "services/whisp")["selector"],
        &spec("apis/policy/v1", "poddisruptionbudgets/whisp")["selector"]["matchLabels"],
        &rules["requiredDuringSchedulingIgnoredDuringExecution"][0]["labelSelector"]["matchLabels"],
    ] {
        assert_eq!(selector, &set["template"]["metadata"]["labels"]);
    }
    let compute = spec("apis/apps/v1", "deployments/whisp-compute");
    assert_eq!(compute["replicas"], 0);
    let name = "app.kubernetes.io/name";
    assert_ne!(compute["template"]["metadata"]["labels"][name], set["selector"]["matchLabels"][name]);
}

fn assert_only_starting_voters_wait_to_catch_up(kubernetes: &Kubernetes) {
    let container = |mut workload: Value| workload["spec"]["template"]["spec"]["containers"][0].take();
    let paths = |container: &Value| {
        ["startupProbe", "readinessProbe", "livenessProbe"].map(|probe| container[probe]["httpGet"]["path"].clone())
    };
    let voter = container(kubernetes.stateful_set());
    assert_eq!(paths(&voter), ["/ready?caught-up", "/ready", "/ping"]);
    assert_eq!(voter["startupProbe"]["failureThreshold"], i32::MAX, "a long catch-up must not restart the pod");
    let compute = container(kubernetes.find("apis/apps/v1", "deployments/whisp-compute").unwrap());
    assert_eq!(paths(&compute), ["/ping", "/ready", "/ping"]);
}

/// Upgrades with the values below `heading` in the documentation, and further `flags`.
fn upgrade_as_documented(kubernetes: &Kubernetes, heading: &str, flags: &str) {
    let values = documented_block("operate/kubernetes.md", heading, "yaml");
    servers::run(&mut kubernetes.shell(&format!("{UPGRADE} --values - {flags}")), values.as_bytes());
}

fn assert_routes_apps(kubernetes: &Kubernetes) {
    upgrade_as_documented(kubernetes, "Route apps", "");
    let ingress = kubernetes.find("apis/networking.k8s.io/v1", "ingresses/whisp").unwrap()["spec"].take();
    let hosts: Vec<&Value> = ingress["rules"].as_array().unwrap().iter().map(|rule| &rule["host"]).collect();
    assert_eq!(hosts, ["fn.example.com", "*.apps.example.com", "www.example.com"]);
    assert_eq!(ingress["tls"][1], json!({ "hosts": hosts[1..], "secretName": "apps-example-com" }));
}

fn assert_optional_objects(kubernetes: &Kubernetes) {
    output(&mut kubernetes.shell(&format!(
        "{UPGRADE} --set ingress.enabled=true,ingress.host=fn.example.com,ingress.tlsSecret=fn,ingress.className=nginx \
         --set monitoring.enabled=true --set-file monitoring.rules=deploy/monitoring/alerts.yml \
         --set antiAffinity=preferred,priorityClassName=high,nodeSelector.disk=ssd,tolerations[0].operator=Exists \
         --set podLabels.team=a,podAnnotations.note=b,image.pullSecrets[0]=pull,podSecurityContext.fsGroup=1 \
         --set extraEnv[0].name=WHISP_LOG,extraEnv[0].value=debug --set-json 'extraVolumes=[{{\"name\":\"v\"}}]' \
         --set extraVolumeMounts[0].name=v,extraVolumeMounts[0].mountPath=/v,service.ipFamilyPolicy=PreferDualStack"
    )));
    assert_eq!(kubernetes.find("api/v1", "services/whisp").unwrap()["spec"]["ipFamilyPolicy"], "PreferDualStack");
    let ingress = kubernetes.find("apis/networking.k8s.io/v1", "ingresses/whisp").unwrap();
    assert_eq!(ingress["spec"]["tls"], json!([{ "hosts": ["fn.example.com"], "secretName": "fn" }]));
    assert!(kubernetes.secret("whisp-config", "whisp.toml").contains(r#""https://fn.example.com""#));
    let monitoring = |path| kubernetes.find("apis/monitoring.coreos.com/v1", path).unwrap()["spec"].take();
    assert_eq!(monitoring("podmonitors/whisp")["podMetricsEndpoints"][0]["port"], "metrics");
    assert!(monitoring("prometheusrules/whisp")["groups"][0]["rules"][0]["alert"].is_string());
    let pod = kubernetes.stateful_set()["spec"]["template"]["spec"].take();
    assert_eq!(json!([pod["nodeSelector"], pod["priorityClassName"]]), json!([{ "disk": "ssd" }, "high"]));
    assert!(pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"].is_array());

    let external = "ingress.enabled=true,ingress.host=lb.example.com,ingress.externalTls=true";
    output(&mut kubernetes.shell(&format!("{UPGRADE} --set {external}")));
    assert_eq!(kubernetes.find("apis/networking.k8s.io/v1", "ingresses/whisp").unwrap()["spec"].get("tls"), None);
    assert!(kubernetes.secret("whisp-config", "whisp.toml").contains(r#""https://lb.example.com""#));
}

#[test]
fn the_charts_containers_form_a_cluster_and_run_actions_in_docker() {
    let Some(tools) = servers::installed("kubernetes") else { return };
    with_image(move |engine| {
        let kubernetes = Kubernetes::start(&tools);
        // Values of every type that the chart converts to TOML.
        let config = json!({
            "raft": { "shards": 2 },
            "auth": { "failed_logins_per_minute": 10_000_000 },
            "containers": { "prewarm": [{ "kind": "nodejs:default", "count": 1 }], "dns": [], "creations": null },
            "usage": { "currency": "\"€\\<", "price_per_gb_second": 0.000_000_17 },
            "catalog": { "install": false },
        });
        let upgrade = format!("{UPGRADE} --set image.tag=latest --set-json 'config={config}'");
        engine.docker(&["network", "create", "pods"]);

        output(&mut kubernetes.shell(&format!("{upgrade} --set replicas=1")));
        let first = Container::start(engine, &kubernetes, "whisp-0");
        first.wait_for_probes();
        let key = engine.docker(&["exec", "whisp-0", "whisp", "user", "create", "alice"]);
        Engine::create_actions(&Api::new(first.address("api"), &key));

        output(&mut kubernetes.shell(&upgrade));
        engine.docker(&["stop", "--time=60", "whisp-0"]);
        engine.docker(&["rm", "whisp-0"]);
        for container in ["whisp-2", "whisp-1", "whisp-0"].map(|name| Container::start(engine, &kubernetes, name)) {
            container.wait_for_probes();
            let api = Api::new(container.address("api"), &key);
            engine.assert_actions_run(&api, "whisp-0");
            assert_eq!(api.get("//metrics").status, 404);
            assert_eq!(Api::new(container.address("metrics"), "").get("//metrics").status, 200);
        }
        let status: Value =
            serde_json::from_str(&engine.docker(&["exec", "whisp-2", "whisp", "status", "--json"])).unwrap();
        let warnings = status["backend"]["warnings"].as_array().unwrap();
        assert!(matches!(&warnings[..], [only] if only.to_string().contains("polling")), "{warnings:?}");
        assert_eq!(status["upgrade"]["members"].as_array().unwrap().len(), 3);
    });
}

/// The container of one pod, started as a kubelet would from the StatefulSet.
struct Container {
    spec: Value,
    ip: String,
    _config: tempfile::TempDir,
}

impl Container {
    fn start(engine: &Engine, kubernetes: &Kubernetes, name: &str) -> Self {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let list = |value: &Value| value.as_array().unwrap().clone();
        let set = kubernetes.stateful_set()["spec"].take();
        let pod = &set["template"]["spec"];
        let spec = pod["containers"][0].clone();
        let config = tempfile::tempdir().unwrap();
        let contents = kubernetes.secret(&text(&pod["volumes"][0]["secret"]["secretName"]), "whisp.toml");
        fs::write(config.path().join("whisp.toml"), contents).unwrap();

        let mut docker = engine.command("docker");
        docker.args(["run", "--detach", "--pull=never", "--no-healthcheck", "--network=pods", "--name", name]);
        docker.arg(format!("--network-alias={name}.{}.whisp.svc.cluster.local", text(&set["serviceName"])));
        // A subset of `--privileged`, which Docker cannot grant where root itself lacks a capability.
        assert_eq!(spec["securityContext"]["privileged"], true);
        docker.args(["--cap-add=SYS_ADMIN", "--cap-add=NET_ADMIN"]);
        docker.args(["seccomp", "apparmor", "systempaths"].map(|name| format!("--security-opt={name}=unconfined")));
        docker
            .arg(format!("--user={}:{}", spec["securityContext"]["runAsUser"], spec["securityContext"]["runAsGroup"]));
        for mount in list(&spec["volumeMounts"]) {
            let source = if mount["name"] == "config" { config.path().to_str().unwrap() } else { name };
            let mode = if mount["readOnly"] == true { "ro" } else { "rw,nocopy" };
            docker.arg(format!("--volume={source}:{}:{mode}", text(&mount["mountPath"])));
        }
        for variable in list(&spec["env"]) {
            let (key, from) = (text(&variable["name"]), &variable["valueFrom"]);
            let value = match &from["secretKeyRef"] {
                Value::Object(secret) => kubernetes.secret(&text(&secret["name"]), &text(&secret["key"])),
                _ if from["fieldRef"]["fieldPath"] == "metadata.name" => name.to_owned(),
                _ => text(&variable["value"]).replace("$(POD_NAME)", name),
            };
            docker.arg(format!("--env={key}={value}"));
        }
        output(docker.arg(text(&spec["image"])).args(list(&spec["args"]).iter().map(text)));
        let ip = engine.docker(&["inspect", "--format={{.NetworkSettings.Networks.pods.IPAddress}}", name]);
        Self { spec, ip, _config: config }
    }

    /// The address of a named port.
    fn address(&self, name: &str) -> SocketAddr {
        let port = self.spec["ports"].as_array().unwrap().iter().find(|port| port["name"] == name).unwrap();
        format!("{}:{}", self.ip, port["containerPort"]).parse().unwrap()
    }

    fn wait_for_probes(&self) {
        for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
            let get = &self.spec[probe]["httpGet"];
            let api = Api::new(self.address(get["port"].as_str().unwrap()), "");
            wait::eventually(TIMEOUT, probe, || {
                let reply = api.request("GET", &format!("/{}", get["path"].as_str().unwrap()), None);
                let reply = reply.map_err(|error| error.to_string())?;
                if reply.status == 200 { Ok(()) } else { Err(reply.text) }
            });
        }
    }
}
