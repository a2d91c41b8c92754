//! `whisp dev`: deployment on save, logs, and what it leaves alone and behind.

mod developer;
mod inspect;
mod remote;
mod state;

use std::{fs, io::ErrorKind, net::TcpListener, os::unix::fs::MetadataExt, thread};

use cluster_tests::client::Api;
use rustix::process::{Signal, kill_process};
use serde_json::json;

use self::developer::{Dev, Developer};

const PUBLIC_KEY: &str =
    "23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP";

#[test]
fn every_kind_of_save_is_deployed_and_mistakes_can_be_fixed() {
    let developer = Developer::new("nodejs");
    let (manifest, code) = (developer.read("manifest.yaml"), developer.read("actions/greet.js"));
    developer.save("manifest.yaml", &manifest.replace("web:", "wbe:"));
    let mut dev = developer.start(&[]);

    println!("a manifest that is broken from the start");
    let report = dev.process.wait_for("Waiting for a fix");
    assert!(report.contains("manifest.yaml:12:") && report.contains("wbe"), "{report}");
    developer.save("manifest.yaml", &manifest);
    let printed = dev.deployed();
    assert!(printed.contains(&format!("http://{}/api/v1/web/guest/hello/greet", dev.address)), "{printed}");
    assert_eq!(dev.greet("Ada\x1b[2J"), "Hello, Ada\x1b[2J!");
    let logged = dev.process.wait_for("  greeting Ada\\u{1b}[2J\n");
    assert!(logged.contains(" hello/greet ") && logged.contains(" success in "), "{logged}");

    println!("an atomic save, twice, because the first replaces the file that was watched");
    for mark in ["?", "."] {
        developer.save("actions/greet.js", &code.replace("}!`", &format!("}}{mark}`")));
        let printed = dev.deployed();
        assert!(printed.contains("updated action hello/greet") && !printed.contains("package"), "{printed}");
        assert_eq!(dev.greet("Ada"), format!("Hello, Ada{mark}"));
    }

    println!("an imported file, and a line for each request");
    let names = developer.read("lib/names.js");
    developer.save("lib/names.js", &names.replace("world", "stranger"));
    assert!(dev.deployed().contains("updated action hello/greet"));
    assert_eq!(dev.greet(""), "Hello, stranger.");
    dev.api().get("//api/v1/web/guest/hello/greet").expect(200);
    dev.api().get("//api/v1/web/guest/hello/nothing?token=hidden").expect(404);
    let printed = dev.process.wait_for("GET /api/v1/web/guest/hello/nothing 404 in ");
    assert!(printed.contains("/api/v1/web/guest/hello/greet 200 in "), "{printed}");

    println!("a syntax error");
    let working = developer.read("actions/greet.js");
    developer.save("actions/greet.js", "function main( {");
    assert!(dev.process.wait_for("Waiting for a fix").contains("SyntaxError"));
    assert_eq!(dev.greet("Ada"), "Hello, Ada.");
    developer.save("actions/greet.js", &working);
    dev.deployed();

    println!("an action whose folder does not exist yet, in a manifest with a BOM, CRLF and another namespace");
    let extended =
        format!("{manifest}        count:\n          function: folders/count\n          runtime: nodejs:default\n");
    let extended = extended.replace("  packages:", "  namespace: production\n  packages:");
    developer.save("manifest.yaml", &format!("\u{feff}{}", extended.replace('\n', "\r\n")));
    assert!(dev.process.wait_for("Waiting for a fix").contains("folders/count"));
    assert_eq!(dev.greet("Ada"), "Hello, Ada.");
    let count = "exports.main = () => ({ files: require('fs').readdirSync(__dirname).sort() });";
    developer.client.write("staged/count/index.js", count);
    fs::rename(developer.client.home().join("staged"), developer.path("folders")).unwrap();
    assert!(dev.deployed().contains("created action hello/count"));

    println!("a new file in that folder");
    developer.save("folders/count/new.js", "");
    dev.deployed();
    assert_eq!(dev.invoke("hello/count", &json!({})), json!({ "files": ["index.js", "new.js"] }));

    println!("a directory that is replaced, as by a checkout, and then an edit in place");
    fs::remove_dir_all(developer.path("actions")).unwrap();
    dev.process.wait_for("Waiting for a fix");
    developer.save("actions/greet.js", &code);
    dev.deployed();
    developer.overwrite("actions/greet.js", "function main() { return require('openwhisk'); }");
    dev.deployed();
    dev.api().post("/actions/hello/greet?blocking=true", &json!({})).expect(502);
    assert!(dev.process.wait_for("whisp dev --install-libraries").contains("Cannot find module 'openwhisk'"));

    println!("an action that leaves the manifest");
    developer.save("manifest.yaml", &manifest);
    assert!(dev.deployed().contains("deleted action hello/count"));
    dev.api().get("/actions/hello/count").expect(404);

    println!("a secret that is set after the manifest names it");
    developer.save("manifest.yaml", &format!("{manifest}          secrets: [TOKEN]\n"));
    assert!(dev.process.wait_for("Waiting for a fix").contains("no secret TOKEN"));
    dev.api().put("/secrets/TOKEN", &json!({ "value": "hunter2" })).expect(200);
    assert!(dev.deployed().contains("updated action hello/greet"));
}

#[test]
fn it_keeps_away_from_the_users_host_and_data() {
    let mut developer = Developer::new("nodejs");
    let configured = TcpListener::bind("127.0.0.1:0").unwrap();
    let (host, port) =
        (format!("http://{}", configured.local_addr().unwrap()), configured.local_addr().unwrap().port());
    let properties = format!("APIHOST={host}\nAUTH={PUBLIC_KEY}\n");
    let files = [".wskprops", "hello/.wskprops"].map(|file| developer.client.write(file, &properties));
    let data = developer.client.home().join("real-data");
    developer.client.set_variable("WHISK_APIHOST", &host);
    developer.client.set_variable("WHISP_ADMIN_URL", &host);
    developer.client.set_variable("WHISP_JOIN", format!("127.0.0.1:{port}"));
    developer.client.set_variable("WHISP_DATA_DIR", &data);

    for flags in [&["--port"][..], &["--dashboard-port"], &["--inspect", "--inspect-port"]] {
        let refusal = Developer::refusal(developer.command(&[], flags).arg(port.to_string()));
        assert!(refusal.contains(&format!("port {port} is in use; choose another with {}", flags[flags.len() - 1])));
    }
    assert_eq!(developer.temporary_files(), [""; 0]);
    let elsewhere = Developer::refusal(developer.command(&[], &[]).current_dir(developer.client.home()));
    assert!(elsewhere.contains("whisp init"), "{elsewhere}");
    let project = developer.path("");
    Developer::refusal(&mut developer.command(&[], &["--supervise", project.to_str().unwrap()]));

    let mut dev = developer.start(&["--poll"]);
    let mut second = developer.command(&[], &[]);
    let second = thread::spawn(move || Developer::refusal(&mut second));
    dev.deployed();
    developer.save("manifest.yaml", &developer.read("manifest.yaml").replace("Hello", "Hi"));
    dev.deployed();

    println!("the printed line points the client to the node");
    let line = String::from_utf8(developer.command(&[], &["--env"]).output().unwrap().stdout).unwrap();
    assert_eq!(line.trim(), dev.row("Client"));
    let script = format!("{line} exec \"$0\" action invoke hello/greet --result");
    let invoked = developer.command(&["sh", "-c", &script], &[]).output().unwrap();
    assert!(String::from_utf8_lossy(&invoked.stdout).contains("Hi, world!"), "{invoked:?}");

    println!("only that file and the dashboard know the key");
    assert_eq!(fs::metadata(dev.properties_file()).unwrap().mode() & 0o777, 0o600);
    Api::new(dev.address, PUBLIC_KEY).get("/actions").expect(401);
    let dashboard = dev.row("Dashboard").strip_prefix("http://").and_then(|url| url.strip_suffix("/dashboard/"));
    let dashboard = Api::new(dashboard.unwrap().parse().unwrap(), "");
    assert_eq!(dashboard.get("//dashboard/config.json").expect(200)["dev"]["key"], dev.key);

    assert!(second.join().unwrap().contains("already running for this project"));
    assert_eq!(dev.greet("Ada"), "Hi, Ada!");
    assert!(dev.process.end_with(Signal::INT).success());
    assert!(!dev.process.output().contains(dev.key.split_once(':').unwrap().1));
    assert_eq!(files.map(|file| fs::read_to_string(file).unwrap()), [properties.clone(), properties]);
    assert!(!data.exists());
    configured.set_nonblocking(true).unwrap();
    assert_eq!(configured.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn nothing_is_left_however_it_ends() {
    let developer = Developer::new("python");
    developer
        .save("actions/greet.py", "import time\ndef main(args):\n    time.sleep(args['seconds'])\n    return {}\n");
    for (victim, signal, code) in [
        (None, Signal::INT, Some(0)),
        (None, Signal::TERM, Some(0)),
        (None, Signal::KILL, None),
        (Some(" start --config "), Signal::KILL, Some(1)),
        (Some(" --supervise "), Signal::KILL, Some(1)),
    ] {
        println!("{signal:?} for {}", victim.unwrap_or("whisp dev"));
        let mut dev = developer.start(&[]);
        dev.deployed();
        dev.invoke("hello/greet", &json!({ "seconds": 0 }));
        dev.api().post("/actions/hello/greet", &json!({ "seconds": 1000 })).expect(202);
        let footprint = dev.footprint();
        let status = match victim {
            None => dev.process.end_with(signal),
            Some(victim) => {
                kill_process(footprint.process(victim), signal).unwrap();
                dev.process.wait_for("the node stopped: signal: 9");
                dev.process.wait()
            }
        };
        assert_eq!(status.code(), code, "{}", dev.process.output());
        if code.is_some() {
            assert_eq!(developer.temporary_files(), [""; 0], "it cleans up before it exits");
        }
        developer.wait_until_gone(&footprint);
    }
}

#[test]
fn an_ordinary_user_gets_a_sandbox_or_is_told_what_to_do() {
    let developer = Developer::ordinary("python");
    let private = developer.path("manifest.yaml");
    let probe = "import os, socket\ndef main(args):\n    socket.create_connection(('127.0.0.1', args['port']))\n    \
                 return {'sees': os.path.exists(args['file'])}\n";
    developer.save("actions/greet.py", probe);
    let database = TcpListener::bind("127.0.0.1:0").unwrap();
    let arguments = json!({ "port": database.local_addr().unwrap().port(), "file": private });
    let check = |mut dev: Dev, sees_files: bool| {
        dev.deployed();
        assert_eq!(dev.invoke("hello/greet", &arguments), json!({ "sees": sees_files }));
        assert_eq!(dev.banner.contains("without a sandbox"), sees_files);
        let footprint = dev.footprint();
        assert!(dev.process.end_with(Signal::INT).success());
        developer.wait_until_gone(&footprint);
    };
    check(developer.start(&[]), false);

    println!("a host that allows no user namespaces, made inside one");
    let script = "echo 0 >/proc/sys/user/max_user_namespaces && exec setpriv --ambient-caps=-all \"$@\"";
    let restricted = ["unshare", "--user", "--map-current-user", "--keep-caps", "sh", "-c", script, "sh"];
    let refusal = Developer::refusal(&mut developer.command(&restricted, &[]));
    assert!(refusal.contains("user namespace") && refusal.contains("--unsafe-no-sandbox"), "{refusal}");
    assert_eq!(developer.temporary_files(), [""; 0]);
    check(Dev::start(&mut developer.command(&restricted, &["--unsafe-no-sandbox"])), true);
}
