//! Faults of the machine, the data directory and the listen addresses.

use std::{
    fs,
    net::{TcpListener, UdpSocket},
};

use whisp_testkit::isolation;

use super::{Findings, QUICK, doctor, doctor_through, shell};

#[test]
fn an_old_kernel_and_few_open_files_are_warnings() {
    let data = tempfile::tempdir().unwrap();
    Findings::of(doctor_through(&["setarch", "--uname-2.6", "prlimit", "--nofile=256:512"], &data, QUICK))
        .has("warning", "kernel", &["Linux 2.6.", "upgrade to Linux 5.13"])
        .has("warning", "open files", &["the limit is 512", "need 11184", "LimitNOFILE="]);

    // A node raises its soft limit, so only the hard one counts.
    let config = data.path().join("whisp.toml");
    fs::write(&config, "http.connections_per_worker = 100").unwrap();
    let flags = format!("{QUICK} --config {}", config.display());
    Findings::of(doctor_through(&["prlimit", "--nofile=256:2048"], &data, &flags))
        .has("ok", "kernel", &["Linux "])
        .has("ok", "processor", &[std::env::consts::ARCH])
        .has("ok", "open files", &["the limit is 2048"]);
}

#[test]
fn the_memory_budget_is_compared_with_the_machine_the_cgroup_and_the_largest_action() {
    isolation::run(|| {
        let findings = |memory: &str| Findings::of(doctor("/tmp/data", &format!("{QUICK} --memory {memory}")));
        shell("mount -t tmpfs none /sys/fs/cgroup");
        findings("512MB").has("ok", "memory", &["512 MB of the ", "this machine"]);
        findings("100TB").has("warning", "memory", &["104857600 MB, but this machine has", "set --memory to"]);
        findings("256MB").has("warning", "memory", &["actions may ask for 512 MB", "limits.memory.max"]);
        // The limit of an ancestor, in the places of v1 and v2.
        shell("cd /sys/fs/cgroup; mkdir memory; echo 1073741824 | tee memory.max memory/memory.limit_in_bytes");
        findings("1GB").has("warning", "memory", &["this control group has 1024 MB", "set --memory to 768MB"]);
        // The default follows the limit.
        shell("cd /sys/fs/cgroup; echo 2147483648 | tee memory.max memory/memory.limit_in_bytes");
        Findings::of(doctor("/tmp/data", QUICK)).has("ok", "memory", &["1536 MB of the 2048 MB of this control group"]);
        fs::write("/tmp/large.toml", "builds = { memory = '4GB', cache = '900TB' }").unwrap();
        Findings::of(doctor("/tmp/data", &format!("{QUICK} --config /tmp/large.toml")))
            .has("warning", "sizes", &["builds.memory is 4096 MB", "1792 MB of memory"])
            .has("warning", "sizes", &["builds.cache", "disk space"]);
    });
}

/// Neither a disk's latency nor the clock belongs to a namespace, so this library changes them for one process.
const SLOW_DISK_AND_DRIFTING_CLOCK: &str = "
#include <sys/syscall.h>
#include <sys/timex.h>
#include <unistd.h>
int fdatasync(int fd) { usleep(60000); return syscall(SYS_fdatasync, fd); }
int adjtimex(struct timex *state) { return TIME_ERROR; }
";

#[test]
fn a_slow_disk_and_an_unsynchronized_clock_matter_to_a_cluster() {
    isolation::run(|| {
        fs::write("/tmp/faults.c", SLOW_DISK_AND_DRIFTING_CLOCK).unwrap();
        shell("cc -shared -fPIC -o /tmp/faults.so /tmp/faults.c");
        let findings = |settings: &str| {
            fs::write("/tmp/whisp.toml", settings).unwrap();
            let mut doctor = doctor("/tmp/data", &format!("{QUICK} --config /tmp/whisp.toml"));
            doctor.env("LD_PRELOAD", "/tmp/faults.so");
            Findings::of(doctor)
        };
        let timers = |timers: &str| format!("[raft]\nmeta = {{ {timers} }}\nshard = {{ {timers} }}\n");
        let short = timers("heartbeat = '20ms', election_min = '50ms', election_max = '100ms'");
        findings(&format!("cluster.addr = 'localhost:7233'\n{short}"))
            .has("warning", "fsync", &["too slow for a cluster", "the Raft timers tolerate 25 ms", "on all nodes"])
            .has("warning", "clock", &["not synchronized", "chrony"]);
        findings(&timers("heartbeat = '5s', election_min = '20s', election_max = '30s'"))
            .has("ok", "fsync", &["the election timeout is 20s"])
            .has("ok", "clock", &["matters only in a cluster"]);
    });
}

#[test]
fn faults_of_the_data_directory_are_found() {
    isolation::run(|| {
        shell(
            "cd /tmp; mkdir read-only full small large foreign; mkdir -p restoring/store.part used/store
             mount -t tmpfs -o ro none read-only; mount -t tmpfs -o ro none used/store
             mount -t tmpfs -o size=100m none full; mount -t tmpfs -o size=400m none small
             mount -t tmpfs -o size=4g none large
             chown 1234 foreign; touch file; ln -s nowhere link",
        );
        let before = shell("find /tmp | sort");
        for (dir, status, check, parts) in [
            ("large/new/data", "ok", "data directory", &["does not exist yet"][..]),
            ("large", "ok", "disk space", &["4096 MB free"]),
            ("large", "warning", "file system", &["tmpfs loses all data", "ext4"]),
            ("small", "warning", "disk space", &["only 400 MB free"]),
            ("full/data", "error", "disk space", &["100 MB free", "below 256 MB"]),
            ("read-only/data", "error", "data directory", &["cannot write to /tmp/read-only: Read-only", "--data-dir"]),
            ("used", "error", "data directory", &["cannot write to /tmp/used/store"]),
            ("file/data", "error", "data directory", &["/tmp/file is not a directory"]),
            ("link", "error", "data directory", &["/tmp/link is not a directory"]),
            ("restoring", "error", "data directory", &["incomplete restore"]),
            ("foreign", "warning", "data directory", &["belongs to uid 1234", "as the node's user"]),
        ] {
            Findings::of(doctor(format!("/tmp/{dir}"), QUICK)).has(status, check, parts);
        }
        assert_eq!(shell("find /tmp | sort"), before);

        shell("fallocate -l 100m /tmp/full/filler");
        Findings::of(doctor("/tmp/full", QUICK)).has("error", "fsync", &["No space left"]);
    });
}

#[test]
fn unusable_addresses_are_errors() {
    isolation::run(|| {
        let findings = |flags: &str| Findings::of(doctor("/tmp/data", &format!("--backend simulated {flags}")));
        findings("--cluster-addr :7233 --advertise-addr unknown:7233")
            .has("ok", "API address", &["127.0.0.1:3233 (TCP) is free"])
            .has("ok", "cluster address", &["0.0.0.0:7233 (UDP) is free"])
            .has("warning", "cluster address", &["cannot resolve the advertised address unknown:7233"]);
        findings("--api-addr 192.0.2.1:3233").has("error", "API address", &["an address of this machine"]);

        let _held = (TcpListener::bind("127.0.0.1:3233").unwrap(), UdpSocket::bind("127.0.0.1:7233").unwrap());
        let holder = format!("is in use by process {} (it-", std::process::id());
        findings("--api-addr :3233 --cluster-addr localhost:7233")
            .has("error", "API address", &[&holder, "--api-addr"])
            .has("ok", "cluster address", &["(TCP) is free"])
            .has("error", "cluster address", &["(UDP)", &holder, "--cluster-addr"]);

        let unprivileged = ["setpriv", "--bounding-set=-net_bind_service", "--inh-caps=-all"];
        Findings::of(doctor_through(&unprivileged, "/tmp/data", "--backend simulated --api-addr localhost:80")).has(
            "error",
            "API address",
            &["CAP_NET_BIND_SERVICE"],
        );
    });
}
