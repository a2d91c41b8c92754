"""The life of a 1 GB server with the Debian package and its default configuration. Each step builds on those before it.

Usage, as root in the guest: steps.py list PHASE | steps.py run STEP
"""

import json
import sys
from collections.abc import Callable
from pathlib import Path

from client import Answer, deploy, invoke, is_ready, logs, project, status, visit
from machine import (
    MB,
    SERVICE,
    Cgroup,
    attached_loop_devices,
    container_limits,
    free_disk,
    oom_kills,
    run,
    wait_until,
)

# The default of `--memory` on this machine.
NODE_MEMORY = 576 * MB
APP_LIMIT = 256 * MB
# A paused server is charged less than this, and the file that it writes is larger.
PAUSED_LIMIT = 32 * MB
FILE_MB = 48
EXIT_BAD_REQUEST = 400 - 256
APPS = ["shop", "built", *(f"small{number}" for number in range(13))]


def the_package_starts_a_node() -> None:
    run("systemctl is-system-running --wait")
    run("dpkg --install /test/whisp.deb")
    run("whisp setup")
    assert_healthy()


def a_container_keeps_its_network_when_udev_is_late() -> None:
    # The restart discards the prepared sandboxes, whose interfaces udev has seen.
    run("udevadm control --stop-exec-queue; systemctl restart whisp")
    wait_until("the node is ready", is_ready)
    run("whisp action create connect /test/connect.py")
    assert invoke("connect") == {"calls": 1}
    run("udevadm control --start-exec-queue; udevadm settle")
    assert invoke("connect") == {"calls": 2}


def a_paused_app_shrinks_and_keeps_its_process() -> None:
    deploy("shop")
    server = visit("shop")
    assert server.group.limit() == APP_LIMIT
    server.group.wait_until_shrunk(PAUSED_LIMIT)
    assert visit("shop", "/allocate/64") == server
    assert server.group.limit() == APP_LIMIT


def dirty_files_survive_shrinking_and_deleted_ones_free_the_disk() -> None:
    run("whisp app restart shop")
    server = visit("shop", f"/write/{FILE_MB}")
    assert server.group.memory("file") >= FILE_MB * MB
    assert server.group.memory("file_dirty") > 8 * MB
    server.group.wait_until_shrunk(PAUSED_LIMIT)

    verified = visit("shop", "/verify")
    assert (verified, verified.result) == (server, FILE_MB)
    # Reading has filled the cache again, now with clean pages.
    assert server.group.memory("file") > PAUSED_LIMIT
    server.group.wait_until_shrunk(PAUSED_LIMIT)

    expected = free_disk() + (FILE_MB - 8) * MB
    visit("shop", "/delete")
    wait_until("the deleted file's space is free", lambda: free_disk() > expected)
    assert visit("shop") == server


def a_build_installs_a_dependency() -> None:
    package = Path("/tmp/package")
    package.mkdir()
    (package / "package.json").write_text(json.dumps({"name": "answer", "version": "1.0.0"}))
    (package / "index.js").write_text("module.exports = 42;")
    folder = project("built")
    run(f"tar -C /tmp -czf {folder}/answer.tgz package")
    (folder / "package.json").write_text(json.dumps({"dependencies": {"answer": "file:answer.tgz"}}))
    deploy("built")
    assert visit("built", "/dependency").result == 42


def fifteen_apps_stay_warm() -> None:
    for app in APPS[2:]:
        deploy(app)
    servers = visit_all()
    print("limits in MB:", sorted(limit // MB for limit in container_limits()))
    restarted = [app for app, server in visit_all().items() if server != servers[app]]
    assert not restarted, restarted


def udev_ignores_scratch_disks() -> None:
    run("systemctl is-active systemd-udevd; udevadm settle")
    assert len(attached_loop_devices()) >= len(APPS)
    run("ls -l /dev/disk/by-uuid | grep loop", status=1)
    run("systemctl list-units --type=device --state=active | grep loop", status=1)


def a_full_node_redeploys() -> None:
    old = visit("shop")
    deploy("shop", "--env RELEASE=2")
    assert visit("shop").result != old.result
    wait_for_sigterm("shop", old)


def a_build_that_does_not_fit_harms_no_running_app() -> None:
    # A build may evict paused containers, so this one keeps running.
    deploy("awake", "--always-on --memory 128")
    server = visit("awake")
    version = visit("shop").result
    (project("shop") / "hog.js").write_text("for (const held = []; ; ) held.push(Buffer.alloc(1 << 24, 1));")
    output = deploy("shop", "--build 'node hog.js'", status=EXIT_BAD_REQUEST)
    assert "builds.memory" in output, output
    wait_until("the sandbox of the build is gone", lambda: max(container_limits()) <= APP_LIMIT)
    assert visit("awake") == server
    assert visit("shop").result == version
    run("whisp app delete awake")


def evicted_apps_handle_sigterm() -> None:
    servers = visit_all()
    deploy("large", "--memory 512")
    evicted = [app for app in APPS if not servers[app].group.path.exists()]
    assert len(evicted) >= 10, evicted
    for app in evicted:
        wait_for_sigterm(app, servers[app])
    run("whisp app delete large")


def loop_devices_are_reused() -> None:
    devices = run("ls /sys/block")
    wait_until("the evicted apps' devices are detached", lambda: len(attached_loop_devices()) < 10)
    for app in APPS[:3]:
        visit(app)
    assert run("ls /sys/block") == devices


def a_worker_runs_beside_paused_apps() -> None:
    (project("jobs") / "worker.sh").write_text(
        "trap 'echo worker handled SIGTERM; exit' TERM\nsleep infinity &\nwait\n"
    )
    deploy("jobs", "--worker 'worker=exec sh worker.sh'")
    run("whisp app scale jobs worker=1")
    worker = wait_for_worker()
    # The failed build has emptied the page cache, so this server is also charged for reading Node.js again.
    visit("jobs").group.wait_until_shrunk(APP_LIMIT // 2)
    assert (worker.is_frozen(), worker.limit()) == (False, APP_LIMIT)


def everything_returns_by_itself() -> None:
    wait_until("the node is ready", is_ready)
    wait_for_worker()
    assert visit("built", "/dependency").result == 42
    assert visit("shop", "/allocate/1").result == 1
    assert invoke("connect") == {"calls": 1}
    assert_healthy()


def the_shutdown_was_orderly() -> None:
    journal = run("journalctl --boot=-1 --unit=whisp --output=cat")
    assert "whisp.service: Deactivated successfully" in journal, journal
    assert "Killing process" not in journal, journal
    assert "worker handled SIGTERM" in logs("jobs")


def doctor_does_not_warn_about_its_own_cgroup() -> None:
    Path("/root/offline.toml").write_text("toolchains.download = false\n" + Path("/etc/whisp.toml").read_text())
    report = run("whisp doctor --config /root/offline.toml")
    assert "Delegate=yes" not in report, report


def removing_the_package_leaves_only_data() -> None:
    run("dpkg --remove whisp")
    assert not SERVICE.exists()
    wait_until("all loop devices are detached", lambda: not attached_loop_devices())
    run("pgrep --list-full '^(whisp|exe|node|sleep)'", status=1)
    run("{ ip -o link; iptables-save; } | grep -E 'w(sk)?[0-9a-f]{6}'", status=1)
    run("grep /var/lib/whisp /proc/mounts", status=1)


def visit_all() -> dict[str, Answer]:
    answers = {}
    for app in APPS:
        answers[app] = visit(app)
        assert_no_overcommit()
    return answers


def wait_for_sigterm(app: str, server: Answer) -> None:
    wait_until(f"the container of {app} is gone", lambda: not server.group.path.exists())
    wait_until(f"{app} has logged its SIGTERM", lambda: f"{server.process} handled SIGTERM" in logs(app))


def wait_for_worker() -> Cgroup:
    wait_until("the worker runs", lambda: run("pgrep -x sleep || true"))
    return Cgroup(Path("/sys/fs/cgroup" + run("cut -d : -f 3 /proc/$(pgrep -x sleep)/cgroup")))


def assert_healthy() -> None:
    report = status()
    assert (report["problems"], report["backend"]["warnings"]) == ([], []), report


def assert_no_overcommit() -> None:
    limits = container_limits()
    assert sum(limits) <= NODE_MEMORY, [limit / MB for limit in limits]


def run_step(step: Callable[[], None]) -> None:
    kills = oom_kills()
    step()
    assert_no_overcommit()
    if step is not a_build_that_does_not_fit_harms_no_running_app:
        assert oom_kills() == kills, "the kernel killed a process"
    run("dmesg | grep -E 'global_oom|EXT4-fs error|I/O error|blocked for more than'", status=1)
    assert run("systemctl show --property=NRestarts --value whisp") == "0"


PHASES = {
    "before-reboot": [
        the_package_starts_a_node,
        a_container_keeps_its_network_when_udev_is_late,
        a_paused_app_shrinks_and_keeps_its_process,
        dirty_files_survive_shrinking_and_deleted_ones_free_the_disk,
        a_build_installs_a_dependency,
        fifteen_apps_stay_warm,
        udev_ignores_scratch_disks,
        a_full_node_redeploys,
        evicted_apps_handle_sigterm,
        loop_devices_are_reused,
        a_build_that_does_not_fit_harms_no_running_app,
        a_worker_runs_beside_paused_apps,
    ],
    "after-reboot": [
        everything_returns_by_itself,
        the_shutdown_was_orderly,
        doctor_does_not_warn_about_its_own_cgroup,
        removing_the_package_leaves_only_data,
    ],
}

if __name__ == "__main__":
    match sys.argv[1:]:
        case ["list", phase]:
            print(*(step.__name__ for step in PHASES[phase]), sep="\n")
        case ["run", name]:
            run_step(globals()[name])
        case _:
            sys.exit(__doc__)
