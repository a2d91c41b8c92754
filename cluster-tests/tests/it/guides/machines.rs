//! Follows guides on Debian machines with systemd, which reach only each other and share `/mnt`.
//!
//! Machine N has the addresses 10.0.0.N and 203.0.113.N. The first also has Pebble, in place of Let's Encrypt.

use std::{
    fs::{self, File},
    os::fd::AsFd,
    path::Path,
    process::Command,
    time::Duration,
};

use cluster_tests::servers::pebble::Pebble;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::suite::{Suite, Terminal};
use crate::packages::{debian::Debian, debian_root, dist, output, repository};

const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);

pub fn run(suite: &Suite) {
    let Some(root) = debian_root() else { return };
    let packages = dist();
    let shared = tempfile::tempdir().unwrap();
    output(Command::new("cp").arg("-r").args(["cluster-tests/guides", "deploy"].map(repository)).arg(shared.path()));
    let bind = [format!("--bind={}:/mnt", shared.path().display())];
    let machines: Option<Vec<Debian>> =
        suite.machines.iter().map(|_| Debian::boot_with(&root, packages.path(), &bind)).collect();
    let Some(machines) = machines else { return };
    connect(&machines);
    let Some(_pebble) = start_pebble(&machines[0], shared.path()) else { return };
    for (name, machine) in suite.machines.iter().zip(&machines) {
        machine.run(&format!("bash -e /mnt/guides/provision.sh {name}"));
    }

    suite.run(|guide| {
        let mut terminals: Vec<Terminal<'_>> = Vec::new();
        for (name, machine) in suite.machines.iter().zip(&machines) {
            let mut reader = machine.reader(guide.user.as_deref().unwrap_or("root"));
            reader.set_variable("BASH_ENV", "/mnt/guides/server-helpers.sh");
            terminals.push((name.as_str(), reader));
        }
        guide.follow(&mut terminals);
    });
}

/// Attaches all machines to a bridge on the first.
fn connect(machines: &[Debian]) {
    ip(&machines[0], "link add lan address 02:00:00:00:00:01 type bridge");
    for (number, machine) in (1..).zip(machines) {
        if number > 1 {
            ip(&machines[0], &format!("link add port{number} type veth peer name lan netns {}", machine.init()));
            ip(&machines[0], &format!("link set port{number} master lan up"));
        }
        ip(machine, &format!("address add 10.0.0.{number}/24 dev lan"));
        ip(machine, &format!("address add 203.0.113.{number}/24 dev lan"));
        ip(machine, "link set lan up");
    }
}

fn ip(machine: &Debian, arguments: &str) {
    let init = machine.init().to_string();
    output(Command::new("nsenter").args(["--net", "--target", &init, "ip"]).args(arguments.split(' ')));
}

/// Moves this thread into the network of `machine`. Leaves Pebble's URL and certificates in `shared`.
fn start_pebble(machine: &Debian, shared: &Path) -> Option<Pebble> {
    let network = File::open(format!("/proc/{}/ns/net", machine.init())).unwrap();
    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
    let mut pebble = Pebble::new()?;
    pebble.start(80, CERTIFICATE_VALIDITY);
    let config: toml::Table = toml::from_str(&pebble.config(&[])).unwrap();
    let acme = &config["tls"]["acme"];
    fs::write(shared.join("acme-directory"), acme["directory"].as_str().unwrap()).unwrap();
    fs::copy(acme["ca_file"].as_str().unwrap(), shared.join("acme-server.pem")).unwrap();
    fs::write(shared.join("acme-root.pem"), pebble.root()).unwrap();
    Some(pebble)
}
