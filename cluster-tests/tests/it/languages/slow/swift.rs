use cluster_tests::machine;

use super::*;

const KIND: &str = "swift:default";
const SOURCE: &str = r#"enum Failure: Error { case broken }
var calls = 0
func main(args: Any) throws -> Any {
    let args = args as! [String: Any]
    if args["fail"] != nil { throw Failure.broken }
    print("called")
    calls += 1
    return ["name": args["name"]!, "calls": calls, "id": ProcessInfo.processInfo.environment["__OW_ACTIVATION_ID"]!]
}"#;
const SIGNATURES: &str = r#"struct Person: Codable { let name: String }
func dictionary(args: [String: Any]) -> [String: Any] { args }
func callback(input: Person, completion: @escaping (Person?, Error?) -> Void) {
    Whisk.jsonEncoder.outputFormatting = .prettyPrinted
    DispatchQueue.global().async { completion(input, nil) }
}
func onlyCallback(completion: (Person?, Error?) -> Void) { completion(Person(name: "Zoë"), nil) }
func awaiting(input: Person) async throws -> Person? { try await Task.sleep(nanoseconds: 1000); return input }
func onlyAwaiting() async throws -> Person? { Person(name: "Zoë") }"#;

/// Runs `test` with a node whose system is Debian 13.
fn on_debian_13(test: fn(&Developer)) {
    let Some(installed) = servers::installed("swift-root") else { return };
    machine::own(move || {
        for path in ["/etc/alternatives", "/etc/ld.so.cache", "/usr"] {
            machine::run("mount", &["--bind", "-o", "ro", &format!("{}/root{path}", installed.display()), path]);
        }
        test(&Developer::start(""));
    });
}

#[test]
fn a_file_runs_and_calls_the_api() {
    on_debian_13(|developer| {
        developer.assert_file_runs("hello.swift", SOURCE, "application error");
        developer.assert_refused(KIND, None, &SOURCE.replace("calls += 1", "typo += 1"), "main.swift:7:5: error:");

        let code = r#"func main(args: Any) -> Any { [Whisk.invoke(actionNamed: "a", withParameters: ["name": "x"])] }"#;
        let annotations = json!([{ "key": "provide-api-key", "value": true }]);
        let caller = json!({ "exec": { "kind": "swift:5.7", "code": code }, "annotations": annotations });
        developer.api.put("/actions/caller", &caller).expect(200);
        let record = developer.record("caller");
        assert_eq!(record["response"]["result"][0]["response"]["result"]["name"], "x", "{record}");
    });
}

#[test]
fn codable_and_async_signatures() {
    on_debian_13(|developer| {
        for main in ["dictionary", "onlyCallback", "awaiting", "onlyAwaiting", "callback"] {
            assert_eq!(developer.result(KIND, Some(main), SIGNATURES), json!({ "name": "Zoë" }), "{main}");
        }
        developer.assert_fails("application error", "JSONDecoder failed");
    });
}

#[test]
fn packages_in_openwhisks_layout_and_in_swift_6() {
    on_debian_13(|developer| {
        for (version, target, dir) in [
            ("5.0", r#".target(name: "Action", path: ".")"#, "Sources"),
            ("6.0", r#".executableTarget(name: "Tool")"#, "Sources/Tool"),
        ] {
            let package = format!(
                "// swift-tools-version:{version}\nimport PackageDescription\n\
                 let package = Package(name: \"P\", targets: [{target}])"
            );
            let code = zip(&[
                ("Package.swift", &package),
                (&format!("{dir}/main.swift"), "func main(args: Any) async -> Any { [answer] }"),
                (&format!("{dir}/Answer.swift"), "let answer = 42"),
            ]);
            assert_eq!(developer.result(KIND, None, &code), json!([42]), "{version}");
        }
    });
}
