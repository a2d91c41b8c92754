//! The variables and the home directory of steps.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use protocol::ByteSize;
use serde::{Deserialize, Serialize};
use whisp_plan::BuildPlan;

use crate::{CACHE_DIR, Registries, Workspace, files};

pub(crate) type Variables = BTreeMap<String, String>;

const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Where Debian, Red Hat, SUSE and Alpine keep the system's CA store, which a private registry needs.
const CA_STORES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// The same in Java's format. A JDK that is not the distribution's would use its own.
const JAVA_CA_STORES: [&str; 3] = [
    "/etc/ssl/certs/java/cacerts",
    "/etc/pki/ca-trust/extracted/java/cacerts",
    "/var/lib/ca-certificates/java-cacerts",
];
const CA_VARIABLES: [&str; 7] = [
    "SSL_CERT_FILE",
    "NODE_EXTRA_CA_CERTS",
    "PIP_CERT",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "GIT_SSL_CAINFO",
    "CARGO_HTTP_CAINFO",
];

/// What the node and the user give to steps. It has secrets, and therefore no `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StepEnvironment {
    /// The directories of the toolchains' programs.
    pub toolchain_path: Vec<String>,
    pub toolchain_variables: Variables,
    /// The action's variables and the build's secrets.
    pub user_variables: Variables,
    pub registries: Registries,
    /// The sandbox's limit.
    pub memory: Option<ByteSize>,
}

impl StepEnvironment {
    /// Creates a fresh home directory, and returns the variables of all steps.
    pub(crate) fn prepare(&self, workspace: &Workspace, plan: &BuildPlan) -> io::Result<Variables> {
        self.create_home(workspace)?;
        fs::create_dir_all(workspace.project.join(CACHE_DIR))?;

        let mut defaults = vec![("LANG", "C.UTF-8"), ("NO_COLOR", "1")];
        if let Some(store) = system_ca_bundle() {
            defaults.extend(CA_VARIABLES.map(|name| (name, store)));
        }
        defaults.extend(self.registries.variables(&self.user_variables));

        let mut variables: Variables = defaults.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        variables.extend(self.toolchain_variables.clone());
        variables.extend(expand(&plan.build_env, workspace));
        variables.extend(self.user_variables.clone());
        self.size_heap(&mut variables);
        crate::proxy::apply(&mut variables);
        variables.extend(directories(workspace).map(|(name, path)| (name.to_owned(), text(&path))));
        let path = self.path(workspace, plan, variables.get("PATH").map_or(SYSTEM_PATH, String::as_str));
        variables.insert("PATH".to_owned(), path);
        Ok(variables)
    }

    /// Node.js cannot see a sandbox's limit. From the machine's memory, it would choose a heap that is either too small
    /// for a bundler, or lets garbage exceed the limit.
    fn size_heap(&self, variables: &mut Variables) {
        let Some(memory) = self.memory else { return };
        let heap = format!("--max-old-space-size={}", memory.as_mib() * 3 / 4);
        // The last option wins, so a project keeps its own size.
        let options = variables.entry("NODE_OPTIONS".to_owned()).or_default();
        *options = format!("{heap} {options}").trim_end().to_owned();
    }

    fn create_home(&self, workspace: &Workspace) -> io::Result<()> {
        let home = &workspace.home;
        files::remove(home)?;
        fs::create_dir_all(home)?;
        // Java takes its home directory from /etc/passwd.
        let mut options = "-Duser.home=$HOME".to_owned();
        if let Some(store) = first_file(&JAVA_CA_STORES) {
            options += &format!(" -Djavax.net.ssl.trustStore={store} -Djavax.net.ssl.trustStorePassword=changeit");
        }
        fs::write(home.join(".mavenrc"), format!("MAVEN_OPTS=\"{options} $MAVEN_OPTS\"\n"))?;
        self.registries.write_files(workspace)
    }

    fn path(&self, workspace: &Workspace, plan: &BuildPlan, rest: &str) -> String {
        let mut path: Vec<_> = plan.path.iter().map(|directory| text(&workspace.project.join(directory))).collect();
        path.extend(self.toolchain_path.clone());
        path.push(rest.to_owned());
        path.join(":")
    }
}

/// The variables that nobody can replace.
fn directories(workspace: &Workspace) -> [(&'static str, PathBuf); 4] {
    [
        ("WHISP_CACHE", workspace.project.join(CACHE_DIR)),
        ("WHISP_LAUNCHERS", workspace.launchers.clone()),
        ("HOME", workspace.home.clone()),
        ("TMPDIR", std::env::temp_dir()),
    ]
}

/// A plan's `variables`, with the paths in place of `$WHISP_CACHE` and the other [`directories`].
pub(crate) fn expand(variables: &Variables, workspace: &Workspace) -> Variables {
    let mut expanded = variables.clone();
    for (name, path) in directories(workspace) {
        for value in expanded.values_mut() {
            *value = value.replace(&format!("${name}"), &text(&path));
        }
    }
    expanded
}

/// The PEM file with the CAs that the host trusts. Sandboxes see it at the same path.
pub fn system_ca_bundle() -> Option<&'static str> {
    first_file(&CA_STORES)
}

fn first_file(paths: &[&'static str]) -> Option<&'static str> {
    paths.iter().copied().find(|path| Path::new(path).is_file())
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
