//! A fork has its own connections, files, identity and memory, or the function starts without one.

use super::*;

const IS_FORK: &str = "
import os
loader = os.getpid()
def main(args):
    use()
    return {'isFork': os.getpid() != loader}
";

/// `use` fails unless the connection works.
const HTTP: &str = "import http.client, os, socket
def connect():
    global kept
    kept = http.client.HTTPConnection('127.0.0.1', PORT)
    kept.connect()
def use():
    kept.request('GET', '/')
    kept.getresponse().read()
connect()
";

const SQLITE: &str = "import os, sqlite3
def connect():
    global kept
    kept = sqlite3.connect('/tmp/db', isolation_level=None)
def use():
    kept.execute('insert into rows values (1)')
connect()
kept.executescript('pragma journal_mode = wal; create table rows (number)')
";

/// Leaves the connection to the garbage collector, as redis-py does.
const ABANDON: &str = "kept.cycle = kept
def abandon():
    connect()
";

/// Only the second fork would share a connection.
const RENEW_IN_PARENT: &str = "kept.close()
import tempfile
other = tempfile.TemporaryFile()
os.register_at_fork(before=other.close, after_in_parent=connect)
";

/// Reuses a connection that still works, as a pool does. `use` then fails.
const RENEW_IF_CLOSED: &str = "import select
inherited = os.fstat(kept.sock.fileno()).st_ino
def renew_if_closed():
    if select.select([kept.sock], [], [], 0)[0]:
        kept.close()
        connect()
def use():
    assert os.fstat(kept.sock.fileno()).st_ino != inherited
";

#[test]
fn a_function_forks_only_if_its_hooks_leave_no_shared_connection_or_database() {
    let peer = Peer::start();
    let site = Site::pausing(&[peer.address]);
    let http = HTTP.replace("PORT", &peer.address.port().to_string());
    let address = peer.address.to_string();
    let hook = |body: &str| format!("os.register_at_fork(after_in_child=lambda: {body})");
    let renew = hook("(kept.close(), connect())");
    let cases = [
        (&*http, String::new(), Some(&*address)),
        (&http, renew.clone(), None),
        (&http, format!("copy = os.dup(kept.sock.fileno())\n{renew}"), Some(&address)),
        // The trial must not end the connection that the function then uses.
        (&http, hook("kept.sock.shutdown(socket.SHUT_RDWR)"), Some(&address)),
        (&http, "os.register_at_fork(before=lambda: kept.sock.shutdown(socket.SHUT_RDWR))".to_owned(), Some(&address)),
        (&http, hook("1 / 0"), Some("hooks have failed")),
        (&http, "os.register_at_fork(before=lambda: kept.close(), after_in_child=connect)".to_owned(), None),
        (&http, format!("{ABANDON}{}", hook("abandon()")), None),
        (&http, RENEW_IN_PARENT.to_owned(), Some(&address)),
        (&http, format!("{RENEW_IF_CLOSED}{}", hook("renew_if_closed()")), None),
        (SQLITE, String::new(), Some("/tmp/db")),
        (SQLITE, renew.clone(), None),
        (SQLITE, "os.register_at_fork(before=kept.close, after_in_child=connect)".to_owned(), None),
        ("import multiprocessing\nkept = multiprocessing.Value('i')\nuse = kept.get_lock", String::new(), None),
    ];
    for (index, (top_level, hooks, obstacle)) in cases.into_iter().enumerate() {
        let name = format!("f{index}.py");
        site.user.write(&name, format!("{top_level}\n{hooks}{IS_FORK}"));
        let created = site.user.run(&["action", "create", &name, &name, "--fork"]);
        assert_eq!(created.code, 0, "{created:?}");
        let record = site.api.invoke_to_record(&name, &json!({}));
        assert_eq!(result(&record)["isFork"], obstacle.is_none(), "{name}: {record}");
        for text in [created.stderr, logs(&record).join("\n")] {
            match obstacle {
                Some(obstacle) => assert!(text.contains(obstacle) && text.contains("in the first call"), "{text}"),
                None => assert_eq!(text, "", "{name}"),
            }
        }
    }

    let uncommitted = format!("{}kept.execute('begin'); use()\n{renew}{IS_FORK}", SQLITE.replace("wal", "delete"));
    site.deploy("uncommitted.py", &uncommitted, &["--fork"]);
    let record = site.api.invoke_to_record("uncommitted.py", &json!({}));
    assert!(result(&record)["isFork"] == false && record.to_string().contains("commit it"), "{record}");

    // Without `--check`, only a mistake in the code itself is refused.
    site.user.write("broken.py", "import absent\ndef main(args): pass");
    let refused = site.user.run(&["action", "create", "broken", "broken.py", "--fork"]);
    assert!(refused.code == 1 && refused.stderr.contains("nothing was stored"), "{refused:?}");
    site.user.write("broken.py", "open('absent')\ndef main(args): pass");
    let created = site.user.run(&["action", "create", "broken", "broken.py", "--fork"]);
    assert!(created.code == 0 && created.stderr.contains("cannot load"), "{created:?}");
}

/// The start method `forkserver` is the default from Python 3.14.
#[test]
fn the_helper_processes_of_multiprocessing_are_no_obstacle() {
    let site = Site::start("");
    let top_level = "import multiprocessing
context = multiprocessing.get_context('forkserver')
lock = context.RLock()
def use():
    with lock:
        worker = context.Process(target=int)
        worker.start()
        worker.join()
        assert worker.exitcode == 0
        worker.close()
use()";
    site.deploy("locks.py", &format!("{top_level}{IS_FORK}"), &["--fork"]);
    let record = site.api.invoke_to_record("locks.py", &json!({}));
    assert_eq!(result(&record)["isFork"], true, "{record}");

    let with_child = format!("{top_level}\nimport subprocess\nkept = subprocess.Popen(['sleep', '1000']){IS_FORK}");
    site.deploy("locks.py", &with_child, &["--fork"]);
    assert_eq!(site.call("locks.py", &json!({}))["isFork"], false);
}

/// Two calls meet, and then each calls the function with the ordering key `asks`.
const CALLER: &str = "import base64, multiprocessing, os, time, urllib.error, urllib.request
met = multiprocessing.RawArray('b', 4)
def meet(index):
    met[index] = 1
    while not met[index ^ 1]:
        time.sleep(0.01)
def main(args):
    if 'asks' not in args:
        return {}
    key = base64.b64encode(os.environ['__OW_API_KEY'].encode()).decode()
    headers = {'Authorization': 'Basic ' + key, 'Content-Type': 'application/json', 'x-whisp-ordering-key': args['asks']}
    url = os.environ['__OW_API_HOST'] + '/api/v1/namespaces/_/actions/caller.py?blocking=true&timeout=1000'
    meet(args['index'])
    try:
        status = urllib.request.urlopen(urllib.request.Request(url, b'{}', headers)).status
    except urllib.error.HTTPError as error:
        status = error.code
    meet(args['index'] + 2)
    return {'status': status}
";

#[test]
fn the_node_tells_the_requests_of_two_forks_apart() {
    if !rustix::process::getuid().is_root() {
        return whisp_testkit::skip("only the containers of root have addresses of their own");
    }
    let site = Site::start("");
    site.deploy("caller.py", CALLER, &["--fork", "-a", "provide-api-key", "true", "--timeout", "20s"]);
    // Both wait for the key `a`, which is a deadlock only for its holder.
    let statuses = thread::scope(|scope| {
        let calls = [(0, "a"), (1, "b")].map(|(index, key)| {
            let api = site.api.with_header("x-whisp-ordering-key", key);
            scope.spawn(move || api.invoke_to_record("caller.py", &json!({ "index": index, "asks": "a" })))
        });
        calls.map(|call| result(&call.join().unwrap()).clone())
    });
    assert_eq!(statuses, [json!({ "status": 409 }), json!({ "status": 202 })]);
}

#[test]
fn the_files_of_a_failed_fork_fail_no_later_call() {
    let site = Site::start("");
    let source = "import os, time
def main(args):
    open(args['lock'], 'x').close()
    if 'crash' in args:
        os.abort()
    time.sleep(args.get('sleep', 0))
    os.remove(args['lock'])
    return {}
";
    site.deploy("lock.py", source, &["--fork", "--timeout", "3s"]);
    for failure in [json!({ "lock": "/dev/shm/lock", "crash": true }), json!({ "lock": "/tmp/lock", "sleep": 100 })] {
        let failed = site.api.invoke_to_record("lock.py", &failure);
        site.call("lock.py", &json!({ "lock": failure["lock"] }));
        assert!(logs(&failed).join("\n").contains("may have left files"), "{failed}");
    }
}

#[test]
fn a_lock_that_a_dead_fork_holds_fails_no_later_call() {
    let site = Site::start("");
    let source = "import multiprocessing, os
lock = multiprocessing.Lock()
def main(args):
    assert lock.acquire(False)
    if 'crash' in args:
        os.abort()
    lock.release()
    return {}
";
    site.deploy("lock.py", source, &["--fork"]);
    site.api.invoke("lock.py", &json!({ "crash": true })).expect(502);
    site.call("lock.py", &json!({}));
}

#[test]
fn a_fork_is_not_charged_for_written_files_and_a_killed_child_keeps_the_template() {
    if !rustix::process::getuid().is_root() {
        return whisp_testkit::skip("only root has scratch disks and memory cgroups");
    }
    let site = Site::start("");
    let download = "with open('/tmp/model', 'wb') as file:\n    for _ in range(100): file.write(bytes(1 << 20))\n";
    site.deploy("model.py", &format!("{download}{MODEL}"), &["--fork"]);
    let first = site.call("model.py", &json!({ "hold": 110 }));
    assert_eq!(first["hooks"], json!([first["pid"]]));
    for _ in 0..3 {
        let killed = site.api.invoke_to_record("model.py", &json!({ "child": 300 }));
        assert!(killed.to_string().contains("memory"), "{killed}");
        let next = site.call("model.py", &json!({}));
        assert_eq!(next["load"], first["load"], "{killed}");
    }
}
