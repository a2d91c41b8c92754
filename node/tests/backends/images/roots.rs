//! What a container sees of its image.

use serde_json::json;
use whisp_containers::backend::{Backend, ContainerRequest};
use whisp_testkit::{
    oci::{Image, Layer},
    registry::Registry,
};

use super::{Fixture, evaluate, spec};

#[tokio::test(flavor = "multi_thread")]
async fn a_container_gets_its_layers_and_settings_and_a_private_writable_root() {
    let Some(registry) = Registry::start() else { return };
    let lower = Layer::default()
        .file("etc/passwd", "root:x:0:0::/root:/bin/sh\napp:x:1001:1001::/home/app:/bin/sh\n")
        .symlink("etc/resolv.conf", "/run/elsewhere")
        .file("data/deleted", "1")
        .file("data/replaced", "1")
        .file("opaque/old", "1")
        .file_with_mode("data/setuid", "1", 0o4755)
        .symlink("opt/tools/python", "/python3");
    let upper = Layer::default()
        .file("data/.wh.deleted", "")
        .file("data/replaced", "2")
        .hard_link("opaque/new", "data/replaced")
        .file("opaque/.wh..wh..opq", "");
    let image = Image::python(&["pwd"])
        .with_layer(lower)
        .with_layer(upper)
        .with("Entrypoint", json!(["python", "-I"]))
        .with("Cmd", json!(["-S", "/server.py"]))
        .with("Env", json!(["PATH=/missing:/opt/tools", "FROM_IMAGE=é", "__OW_API_HOST=replaced"]))
        .with("WorkingDir", json!("/not/in/the/image"))
        .with("User", json!("app"));
    let mut foreign = Image::new(&["/missing"]).with_layer(Layer::default().file("foreign", ""));
    foreign.architecture = "s390x";
    registry.push_index("app:1", &[&foreign, &image]);
    let fixture = Fixture::start(&registry).await;

    let mut first = fixture.run("app:1").await;
    for (expression, expected) in [
        ("sorted(os.listdir('/data')) + os.listdir('/opaque')", json!(["replaced", "setuid", "new"])),
        ("open('/opaque/new').read()", json!("2")),
        ("os.stat('/data/setuid').st_mode & 0o7000", json!(0)),
        ("[os.environ[name] for name in ('FROM_IMAGE', 'HOME')]", json!(["é", "/home/app"])),
        ("os.environ['__OW_API_HOST']", json!("http://10.0.0.1:3233")),
        ("os.getcwd()", json!("/not/in/the/image")),
        ("[__import__('pwd').getpwuid(os.getuid()).pw_name, os.getuid() == 0]", json!(["app", false])),
        ("[os.path.exists(path) for path in ('/whisp', '/action', '/usr/share')]", json!([false, false, false])),
        ("os.chown('/data', 33, 33) or os.stat('/data').st_uid == 33", json!(false)),
        ("os.setgroups([33]) or os.setgid(33) or os.setuid(33) or os.getuid() in (0, 33)", json!(false)),
        ("os.setuid(0)", json!("Operation not permitted")),
        ("os.uname().nodename in open('/etc/hosts').read()", json!(true)),
        ("os.path.islink('/etc/resolv.conf')", json!(false)),
        ("os.mkdir('/action') or [write(path, 'x') for path in ('/action/a', '/tmp/a', 'a')]", json!([1, 1, 1])),
        ("write('/data/replaced', 'mine') and os.remove('/data/setuid')", json!(null)),
        ("write('/dev/stdout', 'by name')", json!(7)),
        ("write('/proc/self/comm', 'x')", json!("Read-only file system")),
        ("os.path.isfile('/.dockerenv')", json!(true)),
        // More than a scratch disk has, or half of the 128 MB without one.
        ("[write(f'/big{n}', 'x' * 2**20) for n in range(600)]", json!("No space left on device")),
    ] {
        assert_eq!(evaluate(&mut first, expression).await, expected, "{expression}");
    }
    let warnings = fixture.process.backend.warnings();
    if !warnings.iter().any(|warning| warning.contains("memory cgroup")) {
        let files = "('/sys/fs/cgroup/memory.max', '/sys/fs/cgroup/memory/memory.limit_in_bytes')";
        let limits =
            format!("[(int(open(path).read()), os.access(path, os.W_OK)) for path in {files} if os.path.exists(path)]");
        assert_eq!(evaluate(&mut first, &limits).await, json!([[128 << 20, false]]));
        let types =
            "[line.split()[2] for line in open('/proc/mounts') if line.split()[1].startswith('/sys/fs/cgroup')]";
        let types = evaluate(&mut first, types).await;
        assert!(types == json!(["tmpfs", "cgroup"]) || types == json!(["cgroup2"]), "{types}");
    }

    let mut second = fixture.run("app:1").await;
    let seen = "[open('/data/replaced').read(), os.path.exists('/data/setuid'), os.listdir('/tmp')]";
    assert_eq!(evaluate(&mut second, seen).await, json!(["2", true, []]));
    first.destroy().await;
    second.destroy().await;

    // Links in place of mount points are replaced, and the node's binary is no program of the image.
    let links = Layer::default().symlink("proc", "/etc").symlink("dev", "/").symlink("etc/hosts", "/proc/self/exe");
    registry.push("app:links", &Image::python(&[]).with_layer(links));
    let mut linked = fixture.run("app:links").await;
    let replaced = "[os.path.islink(path) or not os.path.exists(path) for path in ('/proc', '/dev', '/etc/hosts')]";
    assert_eq!(evaluate(&mut linked, replaced).await, json!([false, false, false]));
    linked.destroy().await;
    if !warnings.iter().any(|warning| warning.contains("Landlock")) {
        registry.push("app:exe", &Image::python(&[]).with("Cmd", json!(["/proc/self/exe", "--version"])));
        let refusal = fixture.refusal("app:exe").await;
        assert!(refusal.contains("failed to execute `/proc/self/exe`: Permission denied"), "{refusal}");
    }
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_that_cannot_start_is_a_developer_error_with_the_cause() {
    let Some(registry) = Registry::start() else { return };
    let fixture = Fixture::start(&registry).await;
    let image = |command| Image::new(&[command]).with_layer(Layer::default().file("bin/text", ""));
    for (image, cause) in [
        (image("absent"), "failed to execute `absent`: No such file"),
        (image("text"), "failed to execute `text`: Permission denied"),
        (image("text").with("User", json!("nobody")), "failed to find the user `nobody`"),
        (image("text").with("WorkingDir", json!("/bin/text")), "failed to create the directory /bin/text"),
    ] {
        let refusal = fixture.refusal(&registry.push("app:latest", &image)).await;
        assert!(refusal.starts_with("Failed to start container image '") && refusal.contains(cause), "{refusal}");
    }

    let exits = Image::python(&[]).with("Cmd", json!(["/python3", "-I", "-S", "-c", "print('x' * 2**20)"]));
    let mut container = fixture
        .process
        .backend
        .start(ContainerRequest::function(spec(Some(&registry.push("exits:1", &exits)))))
        .await
        .unwrap();
    let error = loop {
        match container.connect().await.expect_err("it never listens") {
            error if error.kind() == std::io::ErrorKind::ConnectionRefused => {}
            error => break error,
        }
    };
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionAborted, "{error}");
    container.destroy().await;
    fixture.stop().await;
}
