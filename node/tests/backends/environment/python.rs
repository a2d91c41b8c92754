//! A Python that was forked from a zygote behaves like a new one.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Action, Runtime};

checks! {
    |_| "python:3.11";
    variables_take_effect,
    a_restarted_interpreter_finds_relative_paths,
    a_bad_variable_fails_the_initialization,
    standard_streams_are_ordinary,
    output_survives_a_timeout_and_a_crash,
    lines_of_threads_stay_apart,
    the_process_is_the_actions_own,
    containers_share_no_random_state,
    workers_of_every_start_method_import_the_action,
    the_system_is_complete,
}

fn returning(imports: &str, expression: &str) -> Action {
    Action::source(&format!("import {imports}\ndef main(args):\n    return {{'value': {expression}}}"))
}

async fn variables_take_effect(runtime: &Runtime<'_>) {
    let cases = [
        (json!({"TZ": "Asia/Tokyo"}), "time", "[time.localtime(0).tm_hour, time.tzname[0]]", json!([9, "JST"])),
        (
            json!({"TZ": "Asia/Tokyo", "PYTHONOPTIMIZE": 1}),
            "time",
            "[time.timezone, __debug__]",
            json!([-32400, false]),
        ),
        (json!({"PYTHONHASHSEED": "0"}), "sys", "sys.flags.hash_randomization", json!(0)),
        (json!({"PYTHONWARNINGS": "error"}), "warnings", "warnings.filters[0][0]", json!("error")),
        (json!({"PYTHONDEVMODE": "1"}), "sys", "sys.flags.dev_mode", json!(true)),
        (json!({"PYTHONIOENCODING": "ascii:replace"}), "sys", "sys.stdout.errors", json!("replace")),
        (json!({"PYTHONUNBUFFERED": "1"}), "sys", "sys.stdout.write_through", json!(true)),
        (json!({"LC_ALL": "C"}), "locale", "locale.setlocale(locale.LC_CTYPE)", json!("C")),
        (
            json!({"LANG": "C", "PYTHONUTF8": 0, "PYTHONCOERCECLOCALE": 0}),
            "sys",
            "sys.getfilesystemencoding()",
            json!("ascii"),
        ),
        (json!({"TMPDIR": "/dev/shm"}), "tempfile", "tempfile.gettempdir()", json!("/dev/shm")),
        (
            json!({"SSL_CERT_FILE": "/dev/null", "SSL_CERT_DIR": "/tmp"}),
            "ssl",
            "ssl.create_default_context().get_ca_certs()",
            json!([]),
        ),
    ];
    for (env, imports, expression, value) in cases {
        let outcome = runtime.expect(returning(imports, expression).env(env), json!({ "value": value })).await;
        assert_eq!(outcome.logs, [""; 0], "{}: {expression}", runtime.kind);
    }
}

async fn a_restarted_interpreter_finds_relative_paths(runtime: &Runtime<'_>) {
    // Any shared library will do, under a name that only LD_LIBRARY_PATH leads to.
    let source = "import ctypes, os, shutil, vendored\n\
        def niam(args):\n    \
            shutil.copy(next(line.split()[-1] for line in open('/proc/self/maps') if '/libm.so' in line or '/libm-' in line), 'native/libown.so')\n    \
            return {'vendored': vendored.value, 'loaded': hasattr(ctypes.CDLL('libown.so'), 'cos'), 'fds': len(os.listdir('/proc/self/fd'))}";
    let files = [("app/__main__.py", source), ("app/vendor/vendored.py", "value = 7"), ("app/native/readme", "")];
    let action = Action::zipped(&files).main("niam").env(json!({"PYTHONPATH": "vendor", "LD_LIBRARY_PATH": "native"}));
    // Three standard streams, the connection and the listing itself.
    runtime.expect(action, json!({"vendored": 7, "loaded": true, "fds": 5})).await;
}

async fn a_bad_variable_fails_the_initialization(runtime: &Runtime<'_>) {
    for (env, reason) in
        [(json!({"PYTHONHASHSEED": "many"}), "PYTHONHASHSEED must be"), (json!({"A=B": ""}), "illegal")]
    {
        let failure = json!({"error": "Cannot start action. Check logs for details."});
        let outcome = runtime.expect(returning("os", "1").env(env), failure).await;
        assert!(outcome.has_logged(reason), "{}: {outcome:?}", runtime.kind);
    }
}

async fn standard_streams_are_ordinary(runtime: &Runtime<'_>) {
    let source = "import io, os, sys\n\
        sys.stdout.reconfigure(encoding='utf-8')\n\
        def main(args):\n    \
            print('printed é')\n    \
            os.system('echo shell > /dev/stdout')\n    \
            with open('/dev/stderr', 'w') as named: named.write('named\\n')\n    \
            out = sys.stdout\n    \
            facts = [out.name, out.mode, out.fileno(), out.seekable(), out.isatty(), out is sys.__stdout__, sys.stdin.read()]\n    \
            sys.stdout = io.TextIOWrapper(out.detach(), encoding='utf-8')\n    \
            print('unfinished', end='')\n    \
            return {'facts': facts}";
    for env in [json!({}), json!({"PYTHONHASHSEED": "1"})] {
        let facts = json!({"facts": ["<stdout>", "w", 1, false, false, true, ""]});
        let (stdout, stderr): (Vec<_>, Vec<_>) = runtime
            .expect(Action::source(source).env(env), facts)
            .await
            .logs
            .into_iter()
            .partition(|line| line.starts_with("stdout"));
        assert_eq!(stdout, ["stdout: printed é", "stdout: shell", "stdout: unfinished"], "{}", runtime.kind);
        assert_eq!(stderr, ["stderr: named"], "{}", runtime.kind);
    }
}

async fn output_survives_a_timeout_and_a_crash(runtime: &Runtime<'_>) {
    // The output is written during `/init`, so that it precedes the timeout however slow the machine is.
    let output =
        "import ctypes, os, time\nprint('line')\nctypes.CDLL(None).puts(b'from C')\nprint('unfinished', end='')";
    for ending in ["def main(args): time.sleep(600)", "os._exit(1)"] {
        let action = Action::source(&format!("{output}\n{ending}"));
        let outcome = runtime.invoke_within(&action, Duration::from_millis(100)).await;
        let stdout: Vec<_> = outcome.logs.iter().filter(|line| line.starts_with("stdout")).collect();
        assert_eq!(stdout, ["stdout: line", "stdout: from C", "stdout: unfinished"], "{}: {ending}", runtime.kind);
    }
}

async fn lines_of_threads_stay_apart(runtime: &Runtime<'_>) {
    // The second thread prints between the first one's text and its newline.
    let source = "import os, threading\n\
        def main(args):\n    \
            def work():\n        \
                print('thread', end='')\n        \
                os.write(1, b'other\\n')\n        \
                print()\n    \
            thread = threading.Thread(target=work)\n    \
            thread.start()\n    \
            thread.join()\n    \
            return {}";
    let outcome = runtime.expect(Action::source(source), json!({})).await;
    assert_eq!(outcome.logs, ["stdout: other", "stdout: thread"], "{}", runtime.kind);
}

async fn the_process_is_the_actions_own(runtime: &Runtime<'_>) {
    let source = "import __main__, argparse, os, platform, socket, subprocess, sys, threading\n\
        def main(args):\n    \
            argparse.ArgumentParser().parse_args()\n    \
            child = subprocess.check_output([sys.executable, '-c', 'import sys; print(sys.version)'], text=True)\n    \
            return {\n        \
                'script': sys.argv == [__file__] == [__main__.__file__],\n        \
                'executable': child.strip() == sys.version,\n        \
                'host': platform.node() == socket.gethostname(),\n        \
                'thread': threading.main_thread().native_id == os.getpid(),\n        \
                'isolated': bool(sys.flags.isolated or sys.flags.ignore_environment),\n        \
                'launcher': [name for name in [*sys.modules, *sys.path] if 'launcher' in name or name.startswith('whisp') or name == '/whisp'],\n        \
                'umask': os.umask(0)}";
    let expected = json!({
        "script": true, "executable": true, "host": true, "thread": true, "isolated": false, "launcher": [], "umask": 0o022,
    });
    for env in [json!({}), json!({"PYTHONHASHSEED": "1"})] {
        runtime.expect(Action::source(source).env(env), expected.clone()).await;
    }
}

async fn containers_share_no_random_state(runtime: &Runtime<'_>) {
    let action = returning(
        "multiprocessing, random, ssl, tempfile, uuid",
        "[random.random(), ssl.RAND_bytes(16).hex(), str(uuid.uuid4()), tempfile.mkdtemp(), \
         multiprocessing.current_process().authkey.hex()]",
    );
    let mut values: Vec<Vec<Value>> = Vec::new();
    for _ in 0..2 {
        let outcome = runtime.invoke(&action).await;
        values.push(outcome.result["value"].as_array().unwrap_or_else(|| panic!("{outcome:?}")).clone());
    }
    assert!(values[0].iter().zip(&values[1]).all(|(first, second)| first != second), "{}: {values:?}", runtime.kind);
}

async fn workers_of_every_start_method_import_the_action(runtime: &Runtime<'_>) {
    let source = "import multiprocessing, os\n\
        from concurrent.futures import ProcessPoolExecutor\n\
        os.environ['LOADS'] = os.environ.get('LOADS', '') + '%d ' % os.getpid()\n\
        def square(n): return n * n if os.environ['LOADS'].split().count(str(os.getpid())) <= 1 else 'loaded twice'\n\
        def main(args):\n    \
            results = {}\n    \
            for method in [None, 'fork', 'forkserver', 'spawn']:\n        \
                with ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:\n            \
                    results[method or 'default'] = list(pool.map(square, [2, 3]))\n    \
            return results";
    let expected = json!({"default": [4, 9], "fork": [4, 9], "forkserver": [4, 9], "spawn": [4, 9]});
    runtime.expect(Action::source(source), expected.clone()).await;
    runtime.expect(Action::zipped(&[("__main__.py", source)]).env(json!({"PYTHONHASHSEED": "1"})), expected).await;
}

async fn the_system_is_complete(runtime: &Runtime<'_>) {
    let source = "import datetime, os, socket, ssl, zoneinfo\n\
        def main(args):\n    \
            master, terminal = os.openpty()\n    \
            os.write(terminal, b'typed')\n    \
            return {\n        \
                'address': socket.gethostbyname(socket.gethostname()).startswith('127.'),\n        \
                'terminal': [os.isatty(terminal), os.read(master, 5).decode()],\n        \
                'zone': datetime.datetime(2020, 7, 1, tzinfo=zoneinfo.ZoneInfo('Europe/Berlin')).tzname(),\n        \
                'authorities': len(ssl.create_default_context().get_ca_certs()) > 0}";
    let expected = json!({"address": true, "terminal": [true, "typed"], "zone": "CEST", "authorities": true});
    runtime.expect(Action::source(source), expected).await;
}
