//! Current frameworks on Debian 12's own interpreters, before and after its upgrade to Debian 13.

use std::process::Command;

use cluster_tests::{background::Background, servers};

use crate::packages::{debian::Debian, debian_root, dist, documented, repository};

const STEPS: &str = "cluster-tests/tests/it/packages/slow/system-upgrade.sh";

#[test]
fn apps_and_functions_still_serve_after_debian_12_becomes_13() {
    let Some(root) = debian_root() else { return };
    let Some(upgrade) = servers::installed("debian-upgrade") else { return };
    let Some(frameworks) = servers::installed("framework-mirror") else { return };
    let mounts =
        [(upgrade.join("packages"), "trixie"), (frameworks.join("projects"), "projects"), (repository(STEPS), "steps")];
    let options =
        mounts.map(|(path, name)| format!("--bind-ro={}:/srv/{name}", path.canonicalize().unwrap().display()));
    let packages = dist();
    let Some(debian) = Debian::boot_with(&root, packages.path(), &options) else { return };
    if !debian.run("cat /etc/debian_version").starts_with("12.") {
        whisp_testkit::skip("the Debian root has the host's release, which is not Debian 12");
        return;
    }
    let step = |name: &str| println!("{name}: {}", debian.run_as_user(&format!("bash /srv/steps {name}")));

    // The host's Python serves the mirror, because the upgrade removes the machine's.
    let mut server = Command::new("nsenter");
    server.args(["--net", "--target", &debian.init().to_string()]).current_dir(frameworks.join("mirror"));
    let mut mirror =
        Background::start(server.args(["python3", "-u", "-m", "http.server", "--bind", "127.0.0.1", "8000"]));
    mirror.wait_for("Serving HTTP");

    step("speed_up_dpkg");
    debian.run_as_user(&documented("start/install.md", "Debian package"));
    step("use_mirror");
    step("deploy");
    step("check");

    step("upgrade");
    debian.wait_for("bash /srv/steps has_replacements");
    step("replace_containers");
    step("check");

    drop(mirror);
    debian.run("systemctl restart whisp");
    step("check");
}
