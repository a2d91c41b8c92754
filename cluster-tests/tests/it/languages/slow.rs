mod cluster;
mod java;
mod lifecycle;
mod swift;

use std::process::Command;

use whisp_testkit::channel::Channel;

use super::*;

const GO: &str = r#"package main
import ("fmt"; "os")
var json = 0
func Main(args map[string]interface{}) map[string]interface{} {
    if args["fail"] != nil { panic("broken") }
    fmt.Println("called")
    json++
    return map[string]interface{}{"name": args["name"], "calls": json, "id": os.Getenv("__OW_ACTIVATION_ID")}
}
func List(args struct{ Name string }) []string { return []string{args.Name} }
"#;

const RUBY: &str = "$calls = 0
def main(args)
  raise 'broken' if args['fail']
  puts 'called'
  { name: args['name'], calls: $calls += 1, id: ENV['__OW_ACTIVATION_ID'] }
end
def list(args)
  args.is_a?(Array) ? args.reverse : [args['name'], 1]
end
";

#[test]
fn go_files_modules_and_whole_programs() {
    let Some(developer) = Developer::with("go") else { return };
    let kind = "go:default";
    developer.assert_file_runs("hello.go", GO, DEVELOPER_ERROR);
    assert_eq!(developer.result(kind, Some("list"), GO), json!(["Zoë"]));
    developer.assert_refused(kind, None, &GO.replace("json++", "typo++"), "main.go:7:5: undefined: typo");
    developer.assert_refused(kind, Some("absent"), GO, "undefined: Absent");
    developer.assert_refused(kind, None, &zip(&[("README", "")]), "neither .go files nor an executable");

    let source = "package main\nimport \"github.com/google/uuid\"\nfunc Main(_ any) []any { return []any{uuid.Nil} }";
    let mut files =
        vec![("p/go.mod", "module a\ngo 1.21\nrequire github.com/google/uuid v1.6.0\n"), ("p/a.go", source)];
    assert_eq!(developer.result(kind, None, &zip(&files)), json!(["00000000-0000-0000-0000-000000000000"]));
    files.extend([
        ("p/vendor/modules.txt", "# github.com/google/uuid v1.6.0\n## explicit\ngithub.com/google/uuid\n"),
        ("p/vendor/github.com/google/uuid/a.go", "package uuid\nconst Nil = \"vendored\""),
    ]);
    assert_eq!(developer.result(kind, None, &zip(&files)), json!(["vendored"]));

    let whole = r#"package main
        import ("bufio"; "os")
        var results = os.NewFile(3, "")
        func main() { for lines := bufio.NewScanner(os.Stdin); lines.Scan(); { results.WriteString("[7]\n") } }"#;
    assert_eq!(developer.result(kind, None, whole), json!([7]));
    let precompiled = zip(&[("exec", "#!/bin/sh\nwhile read -r line; do echo [8] >&3; done"), ("main.go", "invalid")]);
    assert_eq!(developer.result(kind, None, &precompiled), json!([8]));
}

#[test]
fn go_collects_garbage_within_the_memory_limit() {
    let Some(developer) = Developer::with("go") else { return };
    let source = r#"package main
        import "bytes"
        var live [][]byte
        var garbage []byte
        func Main(any) []int {
            for len(live) < 150 { live = append(live, bytes.Repeat([]byte{1}, 1<<20)) }
            for n := 0; n < 1000; n++ { garbage = bytes.Repeat([]byte{2}, 1<<20) }
            return []int{len(live)}
        }"#;
    assert_eq!(developer.result("go:default", None, source), json!([150]));

    let precompiled = "#!/bin/sh\nwhile read -r line; do echo \"[\\\"$GOMEMLIMIT\\\"]\" >&3; done";
    assert_eq!(developer.result("go:1.24", None, precompiled), json!(["217MiB"]));
    let own = json!({ "parameters": [{ "key": "GOMEMLIMIT", "value": "off", "init": true }] });
    developer.api.put("/actions/a?overwrite=true", &own).expect(200);
    assert_eq!(developer.call()["response"]["result"], json!(["off"]));
}

#[test]
fn composer_installs_php_packages() {
    let Some(developer) = Developer::with("composer") else { return };
    let project = |required: &str| {
        let repositories = json!([{ "type": "path", "url": "tiny" }, { "packagist.org": false }]);
        zip(&[
            ("composer.json", &json!({ "require": { required: "1.0" }, "repositories": repositories }).to_string()),
            ("index.php", "<?php function main() { return ['n' => TINY]; }"),
            ("tiny/composer.json", r#"{"name": "test/tiny", "version": "1.0", "autoload": {"files": ["a.php"]}}"#),
            ("tiny/a.php", "<?php const TINY = 5;"),
        ])
    };
    assert_eq!(developer.result("php:8.2", None, &project("test/tiny")), json!({ "n": 5 }));
    developer.assert_refused("php:8.2", None, &project("test/absent"), "composer install");
}

#[test]
fn php_archives_results_and_start_failures() {
    let Some(developer) = Developer::with("php") else { return };
    let kind = "php:8.1";
    let code = zip(&[
        ("index.php", "<?php namespace App; function run($args) { return [vendored()]; }"),
        ("vendor/autoload.php", "<?php function vendored() { return 'yes'; }"),
    ]);
    assert_eq!(developer.result(kind, Some(r"App\run"), &code), json!({ "0": "yes" }));
    assert_eq!(developer.result(kind, None, "<?php function main() { echo 'no newline'; }"), json!({}));
    assert_eq!(printed(&developer.call()), ["stdout: no newline"]);
    for (source, status, cause) in [
        ("<?php function other() {}", DEVELOPER_ERROR, "no function 'main'"),
        ("<?php throw new Error('at the start');", DEVELOPER_ERROR, "at the start"),
        ("<?php function main() { return 1; }", DEVELOPER_ERROR, "did not return a dictionary"),
        ("<?php function main() { exit(1); }", DEVELOPER_ERROR, "exited"),
        ("<?php function main() { return ['error' => 'mine']; }", "application error", "mine"),
    ] {
        developer.put(kind, None, source).expect(200);
        developer.assert_fails(status, cause);
    }
}

#[test]
fn ruby_files_arrays_and_packaged_gems() {
    let Some(developer) = Developer::with("ruby") else { return };
    let kind = "ruby:default";
    developer.assert_file_runs("hello.rb", RUBY, DEVELOPER_ERROR);
    assert_eq!(developer.result(kind, Some("list"), RUBY), json!(["Zoë", 1]));
    developer.api.put_sequence("twice", &["a", "a"]);
    assert_eq!(developer.record("twice")["response"]["result"], json!([1, "Zoë"]));
    developer.assert_refused(kind, None, "def main(", "main.rb:1");
    developer.put(kind, Some("absent"), RUBY).expect(200);
    developer.assert_fails(DEVELOPER_ERROR, "no method 'absent'");

    let user = ClientCommand::new(&developer.node);
    user.write("lib/tiny.rb", "TINY = 5");
    let fields = "s.summary = s.author = 'test'; s.files = ['lib/tiny.rb']";
    user.write("tiny.gemspec", format!("Gem::Specification.new('tiny', '1.0') {{ |s| {fields} }}"));
    user.write("project/Gemfile", "source 'https://rubygems.org'\ngem 'tiny'\n");
    user.write("project/main.rb", "require 'tiny'\ndef main(_)\n  [TINY]\nend\n");
    let gem = user.write("project/vendor/cache/tiny-1.0.gem", "");
    servers::run(Command::new("gem").args(["build", "tiny.gemspec", "-o"]).arg(gem).current_dir(user.home()), b"");
    user.ok(&["action", "update", "a", "project", "--main", "main"]);
    assert_eq!(developer.call()["response"]["result"], json!([5]));
}

#[test]
fn a_kind_that_the_host_lacks_is_downloaded() {
    let channel = Channel::start();
    channel.publish_node("26.1.0");
    let developer = Developer::start(&channel.config());
    assert!(developer.api.get("//").text.contains("nodejs:26"));
    let source = "function main() { return [process.env.TOOLCHAIN_VERSION ?? 'host']; }";
    assert_eq!(developer.result("nodejs:26", None, source), json!(["26.1.0"]));
    assert_eq!(developer.result("nodejs:default", None, source), json!(["host"]));
    let archive = zip(&[("index.js", &format!("exports.main = {source}"))]);
    assert_eq!(developer.result("nodejs:26", None, &archive), json!(["26.1.0"]));
}
