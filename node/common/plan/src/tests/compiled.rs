use super::*;
use crate::plan_single_file;

const GO_MAIN: &str = "package main\nfunc main() { http.ListenAndServe(\":\"+os.Getenv(\"PORT\"), nil) }";
const JAVA_MAIN: &str = "package shop;\nclass X { public static void main(String[] args) {} }";

#[test]
fn a_go_command_selects_and_names_the_program() {
    let files = [("go.mod", ""), ("cmd/api/main.go", GO_MAIN), ("cmd/job/main.go", GO_MAIN), ("run.sh", "")];
    for (flags, expected) in [
        (json!({}), ["./cmd/api", "whisp-app", "./whisp-app"]),
        (json!({ "entry": "cmd/job/" }), ["./cmd/job", "whisp-app", "./whisp-app"]),
        (json!({ "command": "bin/shop -v" }), ["./cmd/api", "bin/shop", "bin/shop -v"]),
        (json!({ "command": "A=job job job" }), ["./cmd/job", "bin/job", "A=job bin/job job"]),
        (json!({ "command": "go run cmd/job/main.go cmd/job/b.go -v" }), ["./cmd/job", "whisp-app", "./whisp-app -v"]),
        (json!({ "command": "bin/job init; bin/job" }), ["./cmd/job", "bin/job", "bin/job init; bin/job"]),
        (json!({ "command": "./run.sh" }), ["./cmd/api", "whisp-app", "./run.sh"]),
    ] {
        let plan = planned(&files, flags);
        let (executable, package) = plan.local_build.as_ref().unwrap().packages.first_key_value().unwrap();
        assert_eq!([package.as_str(), executable, plan.command().unwrap()], expected);
    }
    assert_eq!(planned(&files, json!({ "command": "job && ./whisp-app" })).build.len(), 2);
    refused(&files, json!({ "command": "air" }), &["no `air`", "./whisp-app"]);
    refused(&files, json!({ "command": "go generate && api" }), &["no `go`"]);
    refused(&files, json!({ "entry": "cmd" }), &["`./cmd` is not a main package"]);
    refused(&[files[0], files[2], ("cmd/b/b.go", GO_MAIN)], json!({}), &["./cmd/b, ./cmd/job", "--entry"]);
    refused(&[("main.go", GO_MAIN)], json!({}), &["go mod init"]);
    assert_eq!(detected(&[files[0], ("a.go", "package main\nr.Run(\":3000\")")], json!({}))["port"], 3000);
}

#[test]
fn cgo_is_on_if_the_program_would_differ_without_it() {
    let indirect = "require github.com/mattn/go-sqlite3 v1.14.0 // indirect\n";
    let for_tests = format!("require gorm.io/driver/sqlite v1.5.0\n{indirect}");
    for (module, source, expected) in [
        ("", "package main", "0"),
        ("", "package main\nimport _ \"github.com/mattn/go-sqlite3\"", "1"),
        ("", "//go:build cgo\npackage main", "1"),
        ("", "//go:build linux && (cgo || a)\npackage main", "1"),
        ("", "//go:build !cgo && nocgo\npackage main", "0"),
        (indirect, "package main", "1"),
        (&for_tests, "package main", "0"),
    ] {
        let files = [("go.mod", module), ("main.go", GO_MAIN), ("a.go", source)];
        let function = crate::plan_action(&tree(&files), &settings(json!({ "kind": "go:default" }))).unwrap();
        for plan in [planned(&files, json!({})), function] {
            assert_eq!(plan.build_env["CGO_ENABLED"], expected, "{module} {source}");
        }
    }
}

#[test]
fn a_pinned_go_is_never_older_than_the_module_needs() {
    for (pin, range, warnings) in [("1.25", "1.25", 0), ("1.22", "1.22.x >=1.22.3", 0), ("1.21", ">=1.22.3", 1)] {
        let files = [("go.mod", "go 1.20\r\ntoolchain go1.22.3// a\r\n"), ("main.go", GO_MAIN), (".go-version", pin)];
        let plan = planned(&files, json!({}));
        assert_eq!((plan.toolchains[0].range.to_string().as_str(), plan.warnings.len()), (range, warnings));
    }
}

#[test]
fn what_was_built_here_is_deployed_as_it_is_with_a_warning() {
    let go = [("go.mod", ""), ("main.go", GO_MAIN), ("bin/a", "\x7fELF"), ("Procfile", "web: bin/a")];
    let java =
        [("pom.xml", ""), ("src/A.java", JAVA_MAIN), ("target/a.jar", ""), ("Procfile", "web: java -jar target/a.jar")];
    for (files, kind) in [(go, "go"), (java, "java")] {
        let plan = planned(&files, json!({}));
        assert!(plan.build.is_empty() && plan.warnings[0].ends_with(&format!("--kind {kind}")), "{plan:?}");
        assert_eq!(plan.needed, [files[2].0]);
        assert!(!planned(&files, json!({ "forOldNodes": true })).needs_build());
        assert!(!planned(&files, json!({ "kind": kind })).build.is_empty());
    }
}

#[test]
fn a_jar_names_its_framework_and_its_java() {
    let manifest = b"Main-Class: org.springframework.bo\r\n ot.loader.JarLauncher\r\nStart-Class: shop.App\r\n";
    let class = b"\xca\xfe\xba\xbe\0\0\0\x41";
    let jar = zipped(&[("META-INF/MANIFEST.MF", &manifest[..]), ("BOOT-INF/classes/shop/App.class", class)]);
    let tree = FileTree::memory([("a.jar", jar), ("library.jar", zipped(&[("A.class", class)]))]);
    let none = PlanSettings::default();
    for plan in [plan_app(&tree, &none).unwrap(), plan_single_file(&tree, "a.jar", &none).unwrap()] {
        assert_eq!(plan.command(), Some("java -Dserver.port=$PORT $JAVA_OPTS -jar a.jar"));
        assert_eq!(plan.toolchains[0].range.to_string(), ">=21");
    }
    assert!(plan_single_file(&tree, "library.jar", &none).unwrap_err().message.contains("Main-Class"));
}

#[test]
fn maven_copies_the_dependencies_that_a_command_expects() {
    let plan =
        planned(&[("pom.xml", ""), ("Procfile", "web: java -cp target/classes:target/dependency/* A")], json!({}));
    assert!(json!(plan.build).to_string().contains("copy-dependencies"));
}

#[test]
fn a_maven_project_that_cannot_start_is_refused() {
    let two = [("pom.xml", "<project/>"), ("src/main/java/A.java", JAVA_MAIN), ("src/main/java/B.java", JAVA_MAIN)];
    refused(&two, json!({}), &["`shop.A` and `shop.B`", "--entry"]);
    assert!(planned(&two, json!({ "entry": "shop.B" })).command().unwrap().ends_with(" shop.B"));
    refused(&two, json!({ "entry": "shop.C" }), &["correct --entry"]);
    refused(&two, json!({ "command": "./mvnw spring-boot:run" }), &["no Maven"]);
    refused(&two[..2], json!({ "forOldNodes": true }), &["cannot build Java"]);
    for (pom, cause) in [
        ("<project><packaging>war</packaging></project>", "servlet container"),
        ("<project><modules><module>../a</module></modules></project>", "`../a` is not in the folder"),
        ("<project><properties><mainClass>${mainClass}</mainClass></properties></project>", "no main class"),
        ("<project>\n<a></b>", "at line 2"),
        (&"<a>".repeat(1000), "nested too deeply"),
    ] {
        refused(&[("pom.xml", pom)], json!({}), &[cause]);
    }
}
