use super::*;

const KIND: &str = "java:default";
const SOURCE: &str = r#"package example;
import com.google.gson.*;
public class Hello {
    static int calls;
    public static JsonObject main(JsonObject args) {
        if (args.has("fail")) throw new IllegalStateException("broken");
        System.out.println("called");
        args.addProperty("calls", ++calls);
        args.addProperty("id", System.getenv("__OW_ACTIVATION_ID"));
        return args;
    }
    public static JsonArray list(JsonObject args) {
        JsonArray list = new JsonArray();
        list.add(Hello.class.getResource("/data.txt") != null);
        return list;
    }
}"#;
const POM: &str = "<project><modelVersion>4.0.0</modelVersion>
    <groupId>example</groupId><artifactId>hello</artifactId><version>1</version>
    <properties><maven.compiler.source>8</maven.compiler.source><maven.compiler.target>8</maven.compiler.target></properties>
    <dependencies><dependency>
        <groupId>com.google.code.gson</groupId><artifactId>gson</artifactId><version>2.6.2</version><scope>provided</scope>
    </dependency></dependencies></project>";

#[test]
fn source_files_get_gson() {
    let Some(developer) = Developer::with("mvn") else { return };
    developer.assert_file_runs("hello.java", SOURCE, DEVELOPER_ERROR);
    let code = zip(&[("my sources/Hello.java", SOURCE), ("data.txt", "")]);
    assert_eq!(developer.result(KIND, Some("example.Hello#list"), &code), json!([true]));
    developer.assert_refused(KIND, None, &SOURCE.replace("++calls", "typo"), "Hello.java:8: error: cannot find symbol");
    developer.assert_refused(KIND, Some("example.Hello#absent"), SOURCE, "has no method");
}

#[test]
fn a_maven_project_and_its_jar() {
    let Some(developer) = Developer::with("mvn") else { return };
    let user = ClientCommand::new(&developer.node);
    user.write("p/pom.xml", POM);
    user.write("p/src/main/java/example/Hello.java", SOURCE);
    user.write("p/src/main/resources/data.txt", "");
    user.ok(&["action", "create", "a", "p"]);
    assert_eq!(developer.call()["response"]["result"]["name"], "Zoë");

    let repository = format!("-Dmaven.repo.local={}", whisp_testkit::cache::root().join("maven").display());
    let mut maven = Command::new("mvn");
    let built = maven.args(["-B", "-q", &repository, "compile", "jar:jar"]).current_dir(user.home().join("p")).status();
    assert!(built.unwrap().success());
    let update = |main| ["action", "update", "a", "p/target/hello-1.jar", "--main", main];
    user.ok(&update("example.Hello#list"));
    assert_eq!(developer.call()["response"]["result"], json!([true]));
    let refused = user.run(&update("Hello"));
    assert!(refused.code != 0 && refused.stderr.contains("include its package"), "{refused:?}");
}

/// An action that runs `statement`, and returns whether it is on Java 8.
fn reporting_release(statement: &str) -> String {
    format!(
        r#"import com.google.gson.*;
        public class A {{
            public static JsonArray main(JsonObject args) {{
                {statement};
                JsonArray result = new JsonArray();
                result.add(System.getProperty("java.version").startsWith("1.8"));
                return result;
            }}
        }}"#
    )
}

fn with_downloads() -> Option<Developer> {
    servers::program("mvn").map(|_| Developer::start("[toolchains]\ndownload = true\n"))
}

#[test]
fn source_gets_java_8_unless_it_or_the_replaced_version_has_a_newer_one() {
    let Some(developer) = with_downloads() else { return };
    let (old, new) = ("javax.xml.bind.DatatypeConverter.printInt(1)", "var list = java.util.List.of()");
    let reflection = "new Gson().toJson(java.time.Duration.ZERO)";
    for (statement, is_on_8) in [(reflection, true), (new, false), ("", false), (old, true)] {
        assert_eq!(developer.result(KIND, None, &reporting_release(statement)), json!([is_on_8]), "{statement}");
    }
    developer.assert_refused(KIND, None, &reporting_release(&format!("{old}; {new}")), "with Java 8: A.java:4: error");

    let project = zip(&[("pom.xml", POM), ("src/main/java/A.java", &reporting_release(old))]);
    assert_eq!(developer.result(KIND, None, &project), json!([true]));
}

#[test]
fn a_jar_keeps_the_newer_java_that_its_classes_need() {
    let Some(developer) = with_downloads() else { return };
    let user = ClientCommand::new(&developer.node);
    user.write("p/A.java", reporting_release("try { Class.forName(\"B\"); } catch (Exception e) { return null; }"));
    for (target, expression, is_on_8) in [("8", "1", true), ("8", "java.util.List.of()", false), ("11", "1", false)] {
        user.write("B.java", format!("class B {{ static Object value = {expression}; }}"));
        let script = format!("javac -source {target} -target {target} B.java && jar cf p/b.jar B.class");
        assert!(Command::new("sh").args(["-c", &script]).current_dir(user.home()).status().unwrap().success());
        user.ok(&["action", "create", "a", "p", "--kind", "java:8"]);
        assert_eq!(developer.call()["response"]["result"], json!([is_on_8]), "{target} {expression}");
        user.ok(&["action", "delete", "a"]);
    }
}

#[test]
fn classes_come_from_an_archive_that_has_no_state() {
    let Some(developer) = Developer::with("mvn") else { return };
    let source = r#"import com.google.gson.*;
        public class A {
            static final long LOADED = System.nanoTime();
            public static JsonArray main(JsonObject args) throws Exception {
                JsonArray result = new JsonArray();
                result.add(LOADED);
                String found = System.getProperty("java.class.path");
                for (String name : new String[] { "", "A.class", "META-INF/MANIFEST.MF" }) {
                    found += java.util.Collections.list(A.class.getClassLoader().getResources(name));
                }
                result.add(found);
                return result;
            }
        }"#;
    let user = ClientCommand::new(&developer.node);
    user.write("A.java", source);
    user.ok(&["action", "create", "a", "A.java", "--kind", "java:17", "--env", "JAVA_TOOL_OPTIONS=-verbose:class"]);
    let first = developer.call();
    for class in ["A", "com.google.gson.JsonArray"] {
        let line = format!(" {class} source: shared objects file");
        assert!(logs(&first).iter().any(|logged| logged.contains(&line)), "{class}: {first}");
    }
    user.ok(&["action", "update", "a", "--env", "WHISP_COMPILE_CACHE=0", "--env", "JAVA_TOOL_OPTIONS=-verbose:class"]);
    let plain = developer.call();
    assert!(logs(&plain).iter().any(|logged| logged.contains(" A source: file:")), "{plain}");
    let [archived, plain] = [first, plain].map(|mut record| record["response"]["result"].take());
    assert_ne!(archived[0], plain[0]);
    assert_eq!(archived[1], plain[1], "the archive has changed where resources are found");
}

#[test]
fn a_failed_download_is_not_blamed_on_the_jdk() {
    let Some(_) = servers::program("mvn") else { return };
    let config = format!("{NO_PREWARM}maven_repository_url = \"http://{}/\"\n", refusing_repository());
    let developer = Developer::of(TestNode::start(program(), Options { config, ..Options::default() }));
    let project = zip(&[("pom.xml", POM), ("src/main/java/example/Hello.java", SOURCE)]);
    let gson = "cannot download Gson";
    for (kind, code, cause) in [(KIND, SOURCE, gson), ("java:17", SOURCE, gson), (KIND, &project, "mvn")] {
        let refusal = developer.put(kind, None, code).expect(400);
        let error = refusal["error"].as_str().unwrap();
        assert!(error.contains(cause) && !error.contains("needs Java"), "{kind}: {refusal}");
    }
}

/// The address of a server that closes every connection at once.
fn refusing_repository() -> std::net::SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    address
}

#[test]
fn an_archive_of_release_0_6_is_not_used() {
    let Some(developer) = Developer::with("mvn") else { return };
    let user = ClientCommand::new(&developer.node);
    user.write("p/Hello.java", SOURCE);
    let build = r#"{"command": "mkdir -p .whisp-action && touch .whisp-action/start.zip"}"#;
    let variable = "JAVA_TOOL_OPTIONS=-verbose:class";
    user.ok(&["action", "create", "a", "p", "--kind", "java:17", "-a", "whisp-build", build, "--env", variable]);
    let record = developer.call();
    assert!(logs(&record).iter().any(|logged| logged.contains(" example.Hello source: file:")), "{record}");
}
