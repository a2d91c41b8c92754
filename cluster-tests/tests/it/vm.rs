//! A Debian virtual machine with cgroup v2, emulated by QEMU. `.ci/dev/vm.sh` builds the images.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, Command, Stdio},
    sync::mpsc::{Receiver, sync_channel},
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    node::{free_address, program},
    wait,
};
use tempfile::TempDir;

use crate::packages::{dist, repository};

/// Limit for any one step. Emulation is about twenty times slower than the host.
pub const TIMEOUT: Duration = Duration::from_secs(300);
/// Limit for a boot or a script, which may consist of many steps.
const LONG_TIMEOUT: Duration = Duration::from_secs(1200);

const AGENT_UNIT: &str = "[Unit]
Wants=dbus.service systemd-journald.service
[Service]
ExecStart=/usr/local/bin/agent
StandardInput=tty
TTYPath=/dev/ttyS1
";

/// The second disk is a tar archive of the files under test. It has another driver than the root disk, because the kernel numbers
/// NVMe disks in the order in which their scans finish.
const UNPACK: &str = "mount -t devtmpfs none /dev; modprobe -a virtio_pci virtio_blk; tar -xf /dev/vda -C /";

struct Machine {
    /// A directory in `WHISP_VM_IMAGE`.
    image: &'static str,
    memory_mb: u32,
    kernel_options: String,
    /// A shell command that ends by executing the init process.
    init: &'static str,
    /// Adds the files under test.
    add_files: fn(&mut Archive),
}

type Archive = tar::Builder<File>;

/// Dropping it ends QEMU and discards the guest's changes.
pub struct Vm {
    qemu: Child,
    requests: ChildStdin,
    replies: Receiver<String>,
    folder: TempDir,
    /// Forwarded to the guest's port 3233. The guest cannot open connections to the outside.
    pub api_address: SocketAddr,
    pub booted: Instant,
}

impl Vm {
    /// Boots with `whisp` in `/usr/local/bin` and the repository's `deploy/systemd` in `/deploy`. `None` if the test is
    /// skipped.
    pub fn boot(kernel_options: &str) -> Option<Self> {
        // Only the agent and its dependencies start. The usual early services would double the boot time.
        Self::start(Machine {
            image: "systemd",
            memory_mb: 1536,
            kernel_options: format!("systemd.unit=agent.service {kernel_options}"),
            init: "rm /lib/systemd/system/sysinit.target.wants/*; exec /lib/systemd/systemd",
            add_files: add_binary_and_units,
        })
    }

    /// Boots with 1 GB and all of Debian's services. `/test` has the Debian package and the files of `small_server`.
    pub fn boot_small_server() -> Option<Self> {
        Self::start(Machine {
            image: "systemd",
            memory_mb: 1024,
            kernel_options: "systemd.wants=agent.service net.ifnames=0".to_owned(),
            init: "exec /lib/systemd/systemd",
            add_files: add_package_and_steps,
        })
    }

    /// Boots `image`, `debian-12` or `debian-13`, with AppArmor and without systemd. `/home/alice/whisp` has `dev`, its
    /// scripts and `deploy`, and the binary as `./dev run` leaves it.
    pub fn boot_host(image: &'static str) -> Option<Self> {
        Self::start(Machine {
            image,
            memory_mb: 3072,
            kernel_options: String::new(),
            init: "exec /usr/local/bin/init",
            add_files: add_clone,
        })
    }

    fn start(Machine { image, memory_mb, kernel_options, init, add_files }: Machine) -> Option<Self> {
        let image = std::env::var_os("WHISP_VM_IMAGE").map(|images| PathBuf::from(images).join(image));
        let Some(image) = image.filter(|image| image.join("root.ext4").exists()) else {
            whisp_testkit::skip("there is no virtual machine image; `./dev test --full` builds it as root on x86-64");
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        write_archive(&folder.path().join("files.tar"), add_files);
        for file in ["vmlinuz", "root.ext4"] {
            // QEMU's options cannot hold every path.
            std::os::unix::fs::symlink(image.join(file), folder.path().join(file)).unwrap();
        }
        let api_address = free_address();
        let command_line = format!(
            "root=/dev/nvme0n1 rw rootwait console=ttyS0 quiet mitigations=off cryptomgr.notests \
             systemd.journald.forward_to_console=1 {kernel_options} \
             init=/bin/sh -- -c \"{UNPACK}; {init}\""
        );
        let mut qemu = Command::new("qemu-system-x86_64")
            .args(["-nodefaults", "-display", "none", "-accel", "tcg", "-m", &memory_mb.to_string()])
            // Five-level paging and bytewise string instructions are slow to emulate.
            .args(["-cpu", "max,la57=off,erms=off,fsrm=off"])
            // The guest's clock counts instructions, so a slow or busy host cannot trigger the node's timeouts.
            .args(["-icount", "shift=0,sleep=on"])
            .args(["-kernel", "vmlinuz", "-append", &command_line, "-serial", "file:console", "-serial", "stdio"])
            .args(["-device", "nvme,serial=disks"])
            .args(["-drive", "id=root,file=root.ext4,format=raw,if=none,snapshot=on", "-device", "nvme-ns,drive=root"])
            .args(["-drive", "id=files,file=files.tar,format=raw,if=none", "-device", "virtio-blk-pci,drive=files"])
            .args(["-netdev", &format!("user,id=net,restrict=on,ipv6=off,hostfwd=tcp:{api_address}-10.0.2.15:3233")])
            .args(["-device", "virtio-net-pci,netdev=net,romfile="])
            .current_dir(folder.path())
            .env("TMPDIR", folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("QEMU is installed");
        let (requests, output) = (qemu.stdin.take().unwrap(), qemu.stdout.take().unwrap());
        let (sender, replies) = sync_channel(1);
        std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        let vm = Self { qemu, requests, replies, folder, api_address, booted: Instant::now() };
        vm.finish_boot();
        Some(vm)
    }

    /// Shuts down in order, and boots from the same disk.
    pub fn reboot(&self) {
        // The delay lets the agent reply.
        self.run("systemd-run --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot");
        self.finish_boot();
    }

    fn finish_boot(&self) {
        assert!(self.replies.recv_timeout(LONG_TIMEOUT).expect("the guest boots").ends_with("ready"));
        self.run(
            "modprobe -a virtio_pci virtio_net tun
            chmod 666 /dev/net/tun # as udev would
            ip address add 10.0.2.15/24 dev eth0
            ip link set eth0 up
            ip route add default via 10.0.2.2
            echo nameserver 10.0.2.3 >/etc/resolv.conf",
        );
    }

    /// Runs a shell script as root and returns its output. Panics if a command fails.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        match self.try_run(script) {
            Ok(output) => output,
            Err(error) => panic!("{script}\n{error}"),
        }
    }

    /// Repeats a script until it succeeds.
    #[track_caller]
    pub fn wait_for(&self, script: &str) -> String {
        wait::eventually(TIMEOUT, script, || self.try_run(script))
    }

    fn try_run(&self, script: &str) -> Result<String, String> {
        writeln!(&self.requests, "{}", STANDARD.encode(script)).map_err(|error| error.to_string())?;
        let reply = self.replies.recv_timeout(LONG_TIMEOUT).map_err(|error| format!("no reply: {error}"))?;
        let (status, output) = reply.split_once(' ').ok_or_else(|| format!("invalid reply: {reply}"))?;
        let output = String::from_utf8_lossy(&STANDARD.decode(output).map_err(|error| error.to_string())?).into_owned();
        if status == "0" { Ok(output) } else { Err(format!("exit status {status}: {output}")) }
    }

    pub fn write(&self, path: &str, content: &str) {
        self.run(&format!("cat >{path} <<'END'\n{content}\nEND"));
    }
}

impl Drop for Vm {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("console:\n{}", fs::read_to_string(self.folder.path().join("console")).unwrap_or_default());
        }
        let _ = self.qemu.kill();
        let _ = self.qemu.wait();
    }
}

fn write_archive(path: &Path, add_files: fn(&mut Archive)) {
    let mut archive = Archive::new(File::create(path).unwrap());
    add_file(&mut archive, "usr/local/bin/agent", 0o755, include_bytes!("vm/agent.sh"));
    add_file(&mut archive, "etc/systemd/system/agent.service", 0o644, AGENT_UNIT.as_bytes());
    add_files(&mut archive);
    archive.finish().unwrap();
}

fn add_binary_and_units(archive: &mut Archive) {
    add_binary(archive, "usr/local/bin/whisp");
    for name in ["whisp.service", "unprivileged.conf"] {
        let content = fs::read(repository("deploy/systemd").join(name)).unwrap();
        add_file(archive, &format!("deploy/{name}"), 0o644, &content);
    }
}

fn add_package_and_steps(archive: &mut Archive) {
    let packages = dist();
    let mut paths = fs::read_dir(packages.path()).unwrap().map(|entry| entry.unwrap().path());
    let package = paths.find(|path| path.extension().is_some_and(|extension| extension == "deb")).unwrap();
    archive.append_dir_all("test", repository("cluster-tests/tests/it/systemd/small_server")).unwrap();
    archive.append_path_with_name(package, "test/whisp.deb").unwrap();
}

fn add_clone(archive: &mut Archive) {
    add_file(archive, "usr/local/bin/init", 0o755, include_bytes!("vm/init.sh"));
    add_binary(archive, "home/alice/whisp/target/debug/whisp");
    archive.append_path_with_name(repository("dev"), "home/alice/whisp/dev").unwrap();
    for directory in [".ci/dev", ".ci/tools", "deploy/apparmor"] {
        archive.append_dir_all(format!("home/alice/whisp/{directory}"), repository(directory)).unwrap();
    }
}

fn add_binary(archive: &mut Archive, path: &str) {
    let folder = tempfile::tempdir().unwrap();
    let binary = folder.path().join("whisp");
    assert!(Command::new("strip").arg("-o").arg(&binary).arg(program()).status().unwrap().success());
    add_file(archive, path, 0o755, &fs::read(binary).unwrap());
}

fn add_file(archive: &mut Archive, path: &str, mode: u32, content: &[u8]) {
    let mut header = tar::Header::new_gnu();
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(content.len() as u64);
    archive.append_data(&mut header, path, content).unwrap();
}
