use super::first_error;
use crate::{BuildNeed, BuildPlan, FileTree, PlanSettings, action_need, plan_action};

type Files<'a> = &'a [(&'a str, &'a str)];

fn settings(kind: &str, main: Option<&str>) -> PlanSettings {
    PlanSettings { kind: Some(kind.to_owned()), main: main.map(str::to_owned), ..PlanSettings::default() }
}

fn plan(kind: &str, main: Option<&str>, files: Files<'_>) -> Result<BuildPlan, String> {
    plan_action(&FileTree::memory(files.iter().copied()), &settings(kind, main)).map_err(|refusal| refusal.message)
}

fn steps(kind: &str, main: Option<&str>, files: Files<'_>) -> String {
    format!("{:?}", plan(kind, main, files).unwrap().build)
}

#[test]
fn an_archive_with_an_executable_is_not_built() {
    let need = |kind, path: &str| action_need(&FileTree::memory([(path, ""), ("main.go", "")]), &settings(kind, None));
    assert_eq!(need("go:1.20", "exec"), BuildNeed::Nothing);
    assert_eq!(need("swift:5.7", "folder/exec"), BuildNeed::Nothing);
    assert_eq!(need("go:1.20", "internal/exec/run.go"), BuildNeed::Compilation);
    assert_eq!(need("php:8.1", "exec"), BuildNeed::Compilation);
}

#[test]
fn refusals_name_what_is_missing() {
    for (kind, text) in
        [("go", ".go files"), ("swift", ".swift files"), ("php", "index.php"), ("ruby", "main.rb"), ("java", "--main")]
    {
        assert!(plan(kind, None, &[("README", "")]).unwrap_err().contains(text), "{kind}");
        assert!(plan(kind, Some("say hello'"), &[]).unwrap_err().contains("not the name of a function"), "{kind}");
    }
}

#[test]
fn composer_installs_only_packages_that_the_archive_lacks() {
    let installs = |text, other| {
        steps("php", None, &[("index.php", ""), ("composer.json", text), (other, "")]).contains("composer install")
    };
    assert!(installs(r#"{"require": {"a/b": "1"}}"#, "README"));
    assert!(!installs(r#"{"require": {"a/b": "1"}}"#, "vendor/autoload.php"));
    assert!(!installs(r#"{"require": {"php": ">=8"}}"#, "README"));
}

#[test]
fn a_go_function_that_cannot_be_called_is_refused() {
    for (signature, is_accepted) in [
        ("()", true),
        ("(a struct{ X, Y int }) Pair[A, B]", true),
        ("(\r\n ctx context.Context, // a, b\r\n event E,\r\n) (result *R, err error)", true),
        ("(context.Context) error", true),
        ("(a A, b B", true),
        ("(a, b int) R", false),
        ("(event E, ctx context.Context) R", false),
        ("(ctx context.Context, a A, b B)", false),
        ("(event E) (error, R)", false),
        ("(event E) (A, B, error)", false),
    ] {
        let source = format!("package main\nfunc other(a, b, c int) {{}}\nfunc Main{signature} {{}}");
        assert_eq!(plan("go", None, &[("a.go", &source)]).is_ok(), is_accepted, "{signature}");
    }
}

#[test]
fn go_functions_are_found_under_openwhisks_spelling_and_their_own() {
    for name in ["Sayhello", "SayHello", "sayHello"] {
        let source = format!("package main\n// func main() {{}}\nvar text = `\nfunc main()`\nfunc {name}(a A) B {{}}");
        assert!(steps("go", Some("sayHello"), &[("a.go", &source)]).contains(&format!("whispServe({name})")));
    }
    let program = [("a.go", "package main\nfunc main() {}")];
    assert!(!steps("go", None, &program).contains("whisp"));
    assert!(plan("go", Some("hello"), &program).unwrap_err().contains("no effect"));
}

#[test]
fn the_java_class_is_found_in_the_source() {
    let source = "/* public class No */ package a.b;\r\nclass Helper { public class Inner {} }\r\n\
                  public final class Hello { public static JsonObject main(JsonObject a) {} }";
    assert!(steps("java", None, &[("Hello.java", source)]).contains("WhispLauncher a.b.Hello main"));
    let two = [("A.java", source), ("B.java", "class B { JsonArray main(JsonArray a) }")];
    assert!(plan("java", None, &two).unwrap_err().ends_with("a.b.Hello, B"));
}

#[test]
fn a_jar_gets_the_java_that_it_was_compiled_for() {
    let files = [("a/Hello.class", "....\0\0\0\x41"), ("com/google/gson/JsonParser.class", "")];
    let needs = plan("java:8", Some("a.Hello#run"), &files).unwrap().toolchains;
    assert_eq!(needs.iter().map(|need| need.range.to_string()).collect::<Vec<_>>(), [">=21"]);
}

#[test]
fn the_first_error_of_each_compiler_is_recognized() {
    for error in [
        "main.swift:2:5: error: cannot find 'x' in scope",
        "./main.go:3:9: undefined: x",
        "Hello.java:4: error: cannot find symbol",
        "error: --main names the class Helo, which the action does not have",
        "PHP Parse error:  Unclosed '{' in index.php on line 2",
        "main.rb:1: syntax error, unexpected end-of-input",
    ] {
        let lines = ["main.swift:1:1: warning: unused", error, "./main.go:9:9: another", "1 error"].map(str::to_owned);
        assert_eq!(first_error(&lines), Some(error));
    }
    assert_eq!(first_error(&["npm error code E404".to_owned()]), None);
}
