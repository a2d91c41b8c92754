//! Python functions whose containers are forks of one template.

mod ownership;

use cluster_tests::proc;

use super::*;

const NOBODY: u32 = 65_534;

/// Holds 100 MB from its top level. `load` differs each time that the top level runs.
const MODEL: &str = "import ctypes, multiprocessing, os, random, subprocess, time, uuid
met = multiprocessing.RawArray('b', 1 << 16)
load, model = uuid.uuid4().hex, b'm' * (100 << 20)
own_generator = random.Random()
source = open(__file__, 'rb', buffering=0)
print('loaded', os.environ.get('TOKEN'))
hooks = []
os.register_at_fork(after_in_child=lambda: (hooks.append(os.getpid()), print('forked')))
def main(args):
    name = args.get('name', '')
    print('call', name, os.environ.get('TOKEN'))
    open('/dev/stdout', 'w').close()
    if 'meet' in args:
        met[int(name, 36)] = 1
        while not all(met[int(other, 36)] for other in args['meet']):
            time.sleep(0.01)
    if 'child' in args:
        subprocess.run(['python3', '-c', 'b\"c\" * (%d << 20)' % args['child']])
    if 'orphan' in args:
        subprocess.Popen(['sleep', args['orphan']])
    if 'crash' in args:
        ctypes.string_at(0)
    if 'write' in args:
        with open(args['write'] + uuid.uuid4().hex, 'wb') as file:
            file.write(bytes(args['mb'] << 20))
    held = b'h' * (args.get('hold', 0) << 20)
    time.sleep(args.get('sleep', 0))
    if 'exit' in args:
        os._exit(3)
    return {'load': load, 'pid': os.getpid(), 'hooks': hooks, 'id': os.environ['__OW_ACTIVATION_ID'],
            'numbers': [random.random(), own_generator.random()], 'read': source.read(6).decode()}
";

impl Site {
    /// The records of calls that run at the same time, each with one of `arguments`.
    fn meet(&self, action: &str, round: &str, arguments: &[Value]) -> Vec<Value> {
        let names: Vec<String> = (0..arguments.len()).map(|index| format!("{round}{index}")).collect();
        thread::scope(|scope| {
            let calls = names.iter().zip(arguments).map(|(name, arguments)| {
                let mut arguments = arguments.clone();
                (arguments["name"], arguments["meet"]) = (json!(name), json!(names));
                scope.spawn(move || self.api.invoke_to_record(action, &arguments))
            });
            Vec::from_iter(calls).into_iter().map(|call| call.join().unwrap()).collect()
        })
    }

    fn load_of(&self, action: &str) -> Value {
        self.call(action, &json!({}))["load"].take()
    }
}

fn result(record: &Value) -> &Value {
    &record["response"]["result"]
}

fn distinct(records: &[Value], pointer: &str) -> usize {
    let values = records.iter().map(|record| result(record).pointer(pointer).unwrap_or_else(|| panic!("{record}")));
    values.map(Value::to_string).collect::<std::collections::HashSet<_>>().len()
}

fn messages(record: &Value) -> Vec<&str> {
    logs(record).into_iter().map(|line| line.split_once(": ").unwrap().1).collect()
}

#[test]
fn the_top_level_runs_once_and_admission_counts_its_memory_once() {
    let config = "[containers]\nprewarm = []\npause_grace = \"200ms\"\n".to_owned();
    let node = TestNode::start(program(), Options { config, memory: "896MB", ..Options::default() });
    let site = Site { api: node.api(), user: ClientCommand::new(&node), node };
    site.api.put("/secrets/TOKEN", &json!({ "value": "tk-0123456789" })).expect(200);
    site.deploy("model.py", MODEL, &["--fork", "--secret", "TOKEN"]);

    // The node has room for only three ordinary containers.
    let records = site.meet("model.py", "a", &vec![json!({}); 4]);
    let counts = ["/load", "/read", "/pid", "/numbers/0", "/numbers/1"].map(|pointer| distinct(&records, pointer));
    assert_eq!(counts, [1, 1, 4, 4, 4], "{records:#?}");
    let mut loads = 0;
    for (index, record) in records.iter().enumerate() {
        assert_eq!(result(record)["hooks"], json!([result(record)["pid"]]));
        assert_eq!(result(record)["id"], record["activationId"]);
        assert!(annotation(record, "peakMemory").unwrap().as_u64().unwrap() > 100, "{record}");
        let mut lines = messages(record);
        loads += usize::from(lines[0] == "loaded ***");
        lines.retain(|line| *line != "loaded ***");
        assert_eq!(lines, ["forked".to_owned(), format!("call a{index} ***")]);
    }
    assert_eq!(loads, 1);

    let load = &result(&records[0])["load"];
    site.until_paused("model.py");
    let used = site.node.status()["containers"]["memory_used"].as_u64().unwrap() >> 20;
    assert!((100..200).contains(&used), "four paused forks are charged {used} MB");
    assert_eq!(distinct(&site.meet("model.py", "b", &vec![json!({}); 4]), "/load"), 1);
    assert_eq!(site.load_of("model.py"), *load);

    site.user.ok(&["action", "restart", "model.py"]);
    assert_ne!(site.load_of("model.py"), *load);
    site.api.delete("/actions/model.py").expect(200);
    wait::until(TIMEOUT, "the template's end", || site.node.status()["containers"]["memory_used"] == 0);
    let is_template = |process: &proc::Process| proc::anonymous(process.pid) > 100 << 20;
    assert!(!proc::descendants(site.node.pid()).iter().any(is_template));
}

fn each_call_keeps_its_limits(options: Options) {
    let node = TestNode::start(program(), options);
    let site = Site { api: node.api(), user: ClientCommand::new(&node), node };
    site.deploy("model.py", MODEL, &["--fork", "--timeout", "8s"]);
    let load = site.load_of("model.py");

    // The template outlives its only fork.
    let crashed = site.api.invoke_to_record("model.py", &json!({ "crash": true }));
    assert!(annotation(&crashed, "errorCause").unwrap().as_str().unwrap().contains("SIGSEGV"), "{crashed}");
    assert_eq!(site.load_of("model.py"), load);

    // Either allocation would fit without the 100 MB that the forks share.
    let orphan = format!("1000.{}", site.node.pid());
    let arguments = [
        json!({ "hold": 100, "sleep": 2 }),
        json!({ "hold": 180, "sleep": 2 }),
        json!({ "sleep": 100 }),
        json!({ "orphan": orphan, "exit": true }),
    ];
    let records = site.meet("model.py", "a", &arguments);
    assert_eq!(result(&records[0])["load"], load, "{}", records[0]);
    for (record, error) in records[1..].iter().zip(["exhausted its memory", "time limits", "command exited"]) {
        assert!(result(record)["error"].as_str().is_some_and(|text| text.contains(error)), "{record}");
    }
    assert!(logs(&records[1]).join("\n").contains("count against the limit again"), "{}", records[1]);
    assert_eq!(annotation(&records[3], "errorCause").unwrap(), "The process exited with code 3");
    let is_orphan = |process: &proc::Process| process.command_line().contains(&orphan);
    wait::until(TIMEOUT, "the end of the fork's child", || !proc::all().iter().any(is_orphan));
    assert_eq!(site.load_of("model.py"), load);
}

#[test]
fn a_crash_a_timeout_and_a_lack_of_memory_end_one_fork() {
    each_call_keeps_its_limits(Options::default());
}

#[test]
fn a_node_without_cgroups_watches_each_fork_alone() {
    if !rustix::process::getuid().is_root() {
        return whisp_testkit::skip("only root can start a node as another user");
    }
    each_call_keeps_its_limits(Options { user: Some(NOBODY), ..Options::default() });
}

#[test]
fn a_full_tmp_and_memory_that_forks_leave_behind_replace_the_template() {
    let site = Site::start("scratch = \"200MB\"");
    site.deploy("model.py", MODEL, &["--fork"]);
    let load = result(&site.meet("model.py", "a", &vec![json!({}); 2])[0])["load"].clone();
    let full = site.api.invoke_to_record("model.py", &json!({ "write": "/tmp/", "mb": 250 }));
    assert!(logs(&full).join("\n").contains("of its scratch space"), "{full}");
    let fresh = site.call("model.py", &json!({ "write": "/tmp/", "mb": 20 }))["load"].take();
    assert_ne!(fresh, load);

    site.api.invoke("model.py", &json!({ "write": "/dev/shm/", "mb": 50, "exit": true })).expect(502);
    wait::until(TIMEOUT, "another template", || site.load_of("model.py") != fresh);
}

#[test]
fn a_function_that_cannot_fork_starts_normally_and_the_check_says_why() {
    let peer = Peer::start();
    let site = Site::pausing(&[peer.address]);
    let connect = format!("import socket; kept = socket.create_connection(('127.0.0.1', {}))", peer.address.port());
    let native = "import ctypes; libc = ctypes.CDLL(None); \
        libc.pthread_create(ctypes.byref(ctypes.c_ulong()), None, libc.pause, None)";
    let cases = [
        ("import threading; threading.Thread(target=threading.Event().wait, name='poller').start()", "(poller)", false),
        ("import subprocess; kept = subprocess.Popen(['sleep', '1000'])", "processes running", false),
        ("import asyncio; kept = asyncio.new_event_loop()", "event loop", false),
        ("import multiprocessing; kept = multiprocessing.Queue()", "pipes open", false),
        ("import tempfile; kept = tempfile.TemporaryFile()", "writable files (/tmp/", false),
        ("kept = open('/tmp/rows', 'w')", "(/tmp/rows), and append", true),
        ("kept = open('/tmp/rows', 'a+')", "writable files (/tmp/rows", false),
        ("import mmap; kept = mmap.mmap(-1, 8)", "MAP_PRIVATE", false),
        (native, "a library has left threads", false),
        ("kept = b'x' * (236 << 20)", "raise its memory", false),
        (&connect, &peer.address.to_string(), false),
    ];
    let mut manifest = "packages:\n  default:\n    actions:\n".to_owned();
    for (index, (top_level, ..)) in cases.iter().enumerate() {
        let main = "import os; loader = os.getpid()\ndef main(args):\n    return {'isFork': os.getpid() != loader}\n";
        site.user.write(&format!("f{index}.py"), format!("{top_level}\n{main}"));
        manifest += &format!("      f{index}: {{function: f{index}.py, fork: true}}\n");
    }
    site.user.write("manifest.yaml", &manifest);
    let deployed = site.user.run(&["deploy"]);
    assert_eq!(deployed.code, 0, "{deployed:?}");
    for (index, (_, warning, is_fork)) in cases.into_iter().enumerate() {
        let is_warning = |line: &str| line.contains(&format!("f{index}: ")) && line.contains(warning);
        assert!(deployed.stderr.lines().any(is_warning), "{warning}: {}", deployed.stderr);
        let record = site.api.invoke_to_record(&format!("f{index}"), &json!({}));
        assert_eq!(result(&record)["isFork"], is_fork, "{record}");
        assert!(logs(&record).join("\n").contains(warning), "{record}");
    }

    site.user.write("a.js", "const main = () => ({});");
    assert!(site.user.fails(2, &["action", "create", "a", "a.js", "--fork"]).contains("only to Python functions"));
    site.user.ok(&["action", "create", "a", "a.js", "-a", "fork", "true"]);
    assert!(logs(&site.api.invoke_to_record("a", &json!({}))).join("\n").contains("only Python functions fork"));
}

/// Each line of its top level leaves something that a plain fork would get wrong.
const INHERITING: &str = "import fcntl, gc, os, random, signal, time
copies = [open('/dev/stdout', 'w', buffering=1), os.fdopen(os.dup(2), 'w', buffering=1)]
header = open('/tmp/rows', 'w'); header.write('header ')
class Seeded(random.Random):
    def seed(self, value):
        super().seed(value)
generator, ticks = Seeded(1), []
signal.signal(signal.SIGALRM, lambda *_: ticks.append(1)); signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
gc.freeze()
def main(args):
    ticks.clear()
    for copy in copies:
        print(args['name'], file=copy)
    header.write('row '); header.flush()
    try:
        is_locked = fcntl.flock(header, fcntl.LOCK_EX | fcntl.LOCK_NB) is None
    except BlockingIOError:
        is_locked = False
    open('/tmp/met-' + args['name'], 'w').close()
    while not ticks or not all(os.path.exists('/tmp/met-' + other) for other in args['meet']):
        time.sleep(0.01)
    return {'number': generator.random(), 'rows': open('/tmp/rows').read(), 'isLocked': is_locked}
";

#[test]
fn each_fork_gets_its_own_copies_of_stdout_files_generators_and_timers() {
    let site = Site::start("");
    site.deploy("inheriting.py", INHERITING, &["--fork", "--timeout", "20s"]);
    let records = site.meet("inheriting.py", "a", &vec![json!({}); 3]);
    assert_eq!(distinct(&records, "/number"), 3);
    assert_eq!(records.iter().filter(|record| result(record)["isLocked"] == true).count(), 1);
    for (index, record) in records.iter().enumerate() {
        assert_eq!(result(record)["rows"], "header row row row ");
        let lines = messages(record).into_iter().filter(|line| !line.starts_with("whisp: "));
        assert_eq!(Vec::from_iter(lines), vec![format!("a{index}"); 2]);
    }
}

#[test]
fn a_failed_hook_fails_its_start_and_forks_that_keep_failing_replace_their_template() {
    let site = Site::start("");
    site.deploy("model.py", MODEL, &["--fork"]);
    let load = site.load_of("model.py");
    for (failures, is_kept) in [(2, true), (2, true), (3, false)] {
        (0..failures).for_each(|_| drop(site.api.invoke("model.py", &json!({ "exit": true })).expect(502)));
        assert_eq!(site.load_of("model.py") == load, is_kept);
    }

    let hook = "import os\nos.register_at_fork(after_in_child=lambda: 1 / 0)\ndef main(args):\n    return {}\n";
    site.deploy("hook.py", hook, &["--fork"]);
    let record = site.api.invoke_to_record("hook.py", &json!({}));
    assert_eq!(record["response"]["status"], "action developer error", "{record}");
    assert!(logs(&record).join("\n").contains("ZeroDivisionError"), "{record}");
}

#[test]
fn frequent_slow_starts_suggest_forks() {
    let site = Site::start("");
    let source = "import os, time\ntime.sleep(0.3)\ndef main(args):\n    os._exit(1)\n";
    for (flags, expected) in [(&[][..], [false, false, true, false]), (&["--no-fork"], [false; 4])] {
        site.deploy("slow.py", source, flags);
        let suggests = |_| logs(&site.api.invoke_to_record("slow.py", &json!({}))).join("\n").contains("`--fork`");
        assert_eq!([(); 4].map(suggests), expected);
    }
}

mod slow {
    use super::*;

    /// The top level uses both thread pools, and each library has a global and a private generator.
    const NUMERIC: &str = "import os, time, numpy, torch
loader, generator, own = os.getpid(), numpy.random.default_rng(), torch.Generator()
torch.set_num_threads(2)
def products():
    return [float((numpy.ones((600, 600)) @ numpy.ones((600, 600))).sum()), (torch.ones(600, 600) @ torch.ones(600, 600)).double().sum().item()]
products()
numpy.random.standard_normal()
def main(args):
    open('/tmp/met-' + args['name'], 'w').close()
    while not all(os.path.exists('/tmp/met-' + other) for other in args['meet']):
        time.sleep(0.01)
    numbers = [numpy.random.standard_normal(), generator.random(), torch.rand(1).item(), torch.rand(1, generator=own).item()]
    numbers.append(generator.spawn(1)[0].random())
    return {'loader': loader, 'products': products(), 'numbers': numbers, 'threads': torch.get_num_threads()}
";

    #[test]
    fn forks_that_use_up_their_threads_together_replace_their_template() {
        let site = Site::start("");
        let leak = "    for _ in range(args.get('threads', 0)):\n        \
            threading.Thread(target=time.sleep, args=[600], daemon=True).start()\n    if 'orphan'";
        let source = MODEL.replace("time, uuid", "threading, time, uuid").replace("    if 'orphan'", leak);
        site.deploy("model.py", &source, &["--fork"]);
        let load = result(&site.meet("model.py", "a", &vec![json!({ "threads": 330 }); 3])[0])["load"].clone();
        let failed = site.api.invoke_to_record("model.py", &json!({ "threads": 100 }));
        assert!(logs(&failed).join("\n").contains("processes and threads"), "{failed}");
        assert_ne!(site.call("model.py", &json!({ "threads": 100 }))["load"], load);
    }

    #[test]
    fn the_thread_pools_and_generators_of_numpy_and_pytorch_work_in_forks() {
        let site = Site::start("[toolchains]\ndownload = true");
        site.user.write("numeric/environment.yml", "dependencies: [pytorch-cpu, numpy]\n");
        site.user.write("numeric/__main__.py", NUMERIC);
        site.user.ok(&["action", "create", "numeric", "numeric", "--fork", "--memory", "512", "--timeout", "40s"]);
        let records = site.meet("numeric", "a", &vec![json!({}); 3]);
        let pointers = ["/loader", "/products", "/numbers/0", "/numbers/1", "/numbers/2", "/numbers/3", "/numbers/4"];
        assert_eq!(pointers.map(|pointer| distinct(&records, pointer)), [1, 1, 3, 3, 3, 3, 3], "{records:#?}");
        assert_eq!(result(&records[0])["products"], json!([216e6, 216e6]));
        assert_eq!(result(&records[0])["threads"], 2);
    }
}
