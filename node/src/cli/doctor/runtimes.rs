//! Checks of kinds, interpreters, stock libraries and images.

use whisp_containers::{
    backend::{
        Backend,
        process::images::ImageName,
        runtimes::{self, LibraryState},
    },
    kinds::Kinds,
    manifest::Manifest,
};

use super::report::Report;
use crate::config::NodeConfig;

const CHECK: &str = "runtimes";

/// `kinds` are those of the back end called `backend`.
pub(super) fn check(config: &NodeConfig, manifest: &Manifest, kinds: &Kinds, backend: &str, report: &mut Report) {
    let listed = manifest.runtimes.values().flatten().filter(|_| manifest.is_own);
    let missing: Vec<&str> =
        listed.map(|runtime| runtime.kind.as_str()).filter(|kind| kinds.resolve(kind).is_none()).collect();
    if !missing.is_empty() {
        report.warning(
            CHECK,
            format!("the runtimes manifest lists kinds that cannot run here: {}", missing.join(" ")),
            "install their interpreters, map them in [runtimes.interpreters], enable [images], or use --backend docker",
        );
    }
    // Docker's images bring their own interpreters and libraries.
    if backend != "process" {
        return;
    }
    for (family, language) in [("nodejs", "Node.js"), ("python", "Python")] {
        if !manifest.is_own && kinds.resolve(&format!("{family}:default")).is_none() {
            report.warning(
                CHECK,
                format!("{language} was not found, so {family} actions cannot run on this node"),
                format!("install {language} on the node's PATH, or name its program in [runtimes.interpreters]"),
            );
        }
    }
    let (mut complete, mut incomplete) = (Vec::new(), Vec::new());
    for runtime in runtimes::list(&config.process.runtimes, manifest) {
        let default = if runtime.default { " (default)" } else { "" };
        report.ok(CHECK, format!("{}{default}: {}, {}", runtime.kind, runtime.version, runtime.program.display()));
        let list =
            if matches!(runtime.libraries.state, LibraryState::Installed) { &mut complete } else { &mut incomplete };
        list.push(runtime.kind);
    }
    if !complete.is_empty() {
        report.ok("libraries", format!("stock libraries are installed for {}", complete.join(" ")));
    }
    if !incomplete.is_empty() {
        report.warning(
            "libraries",
            format!("stock libraries are missing or outdated for {}", incomplete.join(" ")),
            "run `whisp runtimes install` with the node's --data-dir or --config",
        );
    }
}

/// Asks the registry about the first kind's image, which tests the network rules, TLS and the credentials. Starting
/// the back end has already shown that this host can run images.
pub(super) async fn check_images(config: &NodeConfig, backend: &dyn Backend, report: &mut Report) {
    const CHECK: &str = "images";
    let Some(images) = backend.images() else {
        if config.images.is_some() {
            let problem = format!("[images] has no effect on the {} back end", backend.name());
            report.warning(CHECK, problem, "use --backend process, or remove the section");
        }
        return;
    };
    let kinds: Vec<&str> = images.kinds().chain(["blackbox"]).collect();
    report.ok(CHECK, format!("these kinds run in images: {}", kinds.join(" ")));
    let Some(kind) = images.kinds().next() else { return };
    match images.check(ImageName::Kind(kind)).await {
        Ok(reference) => report.ok(CHECK, format!("the registry has {reference}")),
        Err(error) => report.warning(
            CHECK,
            error.to_string(),
            "check containers.docker.runtimes_registry, the credentials and egress.allowed_networks \
             (docs/functions/oci-images.md)",
        ),
    }
}
