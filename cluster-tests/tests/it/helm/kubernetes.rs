//! A Kubernetes API server with its etcd, on loopback. It validates and stores objects; `worker.rs` acts on them.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    https,
    servers::{ServerProcess, TestCa, free_address},
};
use reqwest::blocking::Client;
use serde_json::{Value, json};

use crate::packages::repository;

const TOKEN: &str = "admin-token";

pub struct Kubernetes {
    server: ServerProcess,
    _etcd: ServerProcess,
    tools: PathBuf,
    url: String,
    client: Client,
}

impl Kubernetes {
    /// `tools` is the directory that `./dev` installed the programs in.
    pub fn start(tools: &Path) -> Self {
        Self::start_with(tools, &["--advertise-address=127.0.0.1".to_owned()])
    }

    /// Like [`Self::start`], with the server's `arguments` for its cluster's network.
    pub fn start_with(tools: &Path, arguments: &[String]) -> Self {
        let (etcd_address, address) = (free_address(), free_address());
        let etcd_url = format!("http://{etcd_address}");
        let mut etcd = ServerProcess::new("etcd");
        etcd.spawn(Command::new(tools.join("bin/etcd")).args([
            format!("--listen-client-urls={etcd_url}"),
            format!("--advertise-client-urls={etcd_url}"),
            format!("--listen-peer-urls=http://{}", free_address()),
        ]));
        etcd.wait_for_port(etcd_address);

        let ca = TestCa::generate();
        let identity = ca.issue(&[&address.ip().to_string()]);
        let mut server = ServerProcess::new("kube-apiserver");
        server.write("ca.pem", ca.pem());
        server.write("cert.pem", identity.certificate);
        server.write("key.pem", identity.key);
        server.write("tokens.csv", format!("{TOKEN},admin,1,system:masters\n"));
        let mut command = Command::new(tools.join("bin/kube-apiserver"));
        command.args([format!("--etcd-servers={etcd_url}"), format!("--secure-port={}", address.port())]);
        command.arg(format!("--bind-address={}", address.ip())).args(arguments);
        command.args(["--endpoint-reconciler-type=none", "--allow-privileged", "--token-auth-file=tokens.csv"]);
        command.args(["--tls-cert-file=cert.pem", "--tls-private-key-file=key.pem", "--service-account-issuer=test"]);
        command.args(["--service-account-key-file=cert.pem", "--service-account-signing-key-file=key.pem"]);
        server.spawn(&mut command);
        let (url, client) = (format!("https://{address}"), https::client(&ca.pem()));
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "admin", "namespace": "whisp" } }],
            "clusters": [{
                "name": "test",
                "cluster": { "server": url, "certificate-authority-data": STANDARD.encode(ca.pem()) },
            }],
            "users": [{ "name": "admin", "user": { "token": TOKEN } }],
        });
        server.write("kubeconfig", kubeconfig.to_string());
        server.wait_until(|| client.get(format!("{url}/readyz")).bearer_auth(TOKEN).send()?.error_for_status());
        Self { server, _etcd: etcd, tools: tools.to_owned(), url, client }
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.server.dir().join("kubeconfig")
    }

    /// A shell in the repository whose `helm` and `kubectl` use this server and none of the user's settings.
    pub fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-ec", script]).current_dir(repository(""));
        command.env_clear().env("PATH", format!("{}/bin:/usr/bin:/bin", self.tools.display()));
        command.env("HOME", self.server.dir()).env("KUBECONFIG", self.kubeconfig());
        command
    }

    /// The object at `path`, such as `secrets/whisp-token`, in the namespace `whisp`.
    #[track_caller]
    pub fn find(&self, api: &str, path: &str) -> Option<Value> {
        let request = self.client.get(format!("{}/{api}/namespaces/whisp/{path}", self.url));
        let response = request.bearer_auth(TOKEN).send().unwrap();
        (response.status() != 404).then(|| response.error_for_status().unwrap().json().unwrap())
    }

    #[track_caller]
    pub fn stateful_set(&self) -> Value {
        self.find("apis/apps/v1", "statefulsets/whisp").unwrap()
    }

    #[track_caller]
    pub fn secret(&self, name: &str, key: &str) -> String {
        let secret = self.find("api/v1", &format!("secrets/{name}")).unwrap();
        String::from_utf8(STANDARD.decode(secret["data"][key].as_str().unwrap()).unwrap()).unwrap()
    }

    /// Defines a custom kind in an `api` such as `keda.sh/v1alpha1`, without its schema.
    pub fn define_kind(&mut self, api: &str, kind: &str) {
        let (group, version) = api.split_once('/').unwrap();
        let plural = kind.to_lowercase() + "s";
        let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
        let definition = json!({
            "metadata": { "name": format!("{plural}.{group}") },
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": { "kind": kind, "plural": plural },
                "versions": [{ "name": version, "served": true, "storage": true, "schema": schema }],
            },
        });
        let request = self.client.post(format!("{}/apis/apiextensions.k8s.io/v1/customresourcedefinitions", self.url));
        request.bearer_auth(TOKEN).json(&definition).send().unwrap().error_for_status().unwrap();
        let (client, url) = (&self.client, format!("{}/apis/{api}", self.url));
        self.server.wait_until(|| {
            let listed = client.get(&url).bearer_auth(TOKEN).send().and_then(|response| response.text());
            listed.ok().filter(|listed| listed.contains(&plural)).ok_or("the kind is not served")
        });
    }
}
