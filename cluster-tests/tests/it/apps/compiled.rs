//! Apps that a node compiles, with the host's compilers and packages from the public registries.

mod slow {
    use std::process::Command;

    use cluster_tests::{
        apps::Visitor,
        client_command::ClientCommand,
        node::{Options, TestNode, program},
    };

    struct Site {
        node: TestNode,
        user: ClientCommand,
    }

    impl Site {
        fn start() -> Self {
            let node = TestNode::start(program(), Options::default());
            let mut user = ClientCommand::new(&node);
            // The user has no compiler.
            user.set_variable("PATH", "");
            Self { node, user }
        }

        /// Returns the command's output and the app's page.
        #[track_caller]
        fn deploy(&self, source: &str) -> (String, String) {
            let deployed = self.user.run(&["app", "deploy", "shop", source]);
            assert_eq!(deployed.code, 0, "{}", deployed.stderr);
            (deployed.stderr, Visitor::new(self.node.address(), "shop").get("/").text().unwrap())
        }

        /// Deploys `files` with two values for their `WORD`, which the app must serve. Only the first deployment may
        /// print `installation`.
        #[track_caller]
        fn serves_each_change(&self, files: &[(&str, &str)], installation: &str) {
            for word in ["first", "later"] {
                for (name, text) in files {
                    self.user.write(&format!("shop/{name}"), text.replace("WORD", word));
                }
                let (output, page) = self.deploy("shop");
                assert_eq!(page, word);
                assert_eq!(output.contains(installation), word == "first", "{output}");
            }
        }
    }

    fn java_server(page: &str) -> String {
        format!(
            r#"public class Web {{ public static void main(String[] args) throws Exception {{
                java.util.UUID.randomUUID();
                var address = new java.net.InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT")));
                var server = com.sun.net.httpserver.HttpServer.create(address, 0);
                byte[] page = String.valueOf({page}).getBytes();
                server.createContext("/", it -> {{ it.sendResponseHeaders(200, 0); it.getResponseBody().write(page); it.close(); }});
                server.start();
            }} }}"#
        )
    }

    fn pom(artifact: &str, rest: &str) -> String {
        format!(
            "<project><modelVersion>4.0.0</modelVersion><groupId>test.example</groupId><artifactId>{artifact}</artifactId>
             <version>1</version><properties><maven.compiler.source>17</maven.compiler.source>
             <maven.compiler.target>17</maven.compiler.target></properties>{rest}</project>"
        )
    }

    #[test]
    fn a_go_workspace_with_cgo_and_a_procfile() {
        let main = r#"package main
import ("net/http"; "os"; "example.test/words"; _ "github.com/google/uuid")
func main() {
    http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(words.Word())) })
    http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil)
}"#;
        let words = "package words\n// char *word() { return \"WORD\"; }\nimport \"C\"\n\
                     func Word() string { return C.GoString(C.word()) }";
        let checksums = "github.com/google/uuid v1.6.0 h1:NIvaJDMOsjHA8n1jAhLSgzrAzy1Hgr+hNrb57e+94F0=\n\
                         github.com/google/uuid v1.6.0/go.mod h1:TIyPZe4MgqvfeYDBFedMoGGpEw/LqOeaOT+nhxU+yHo=\n";
        let files = [
            ("Procfile", "web: shop"),
            ("go.work", "go 1.19\nuse ./site\nuse ./words\n"),
            ("site/go.mod", "module example.test/shop\ngo 1.19\nrequire github.com/google/uuid v1.6.0\n"),
            ("site/go.sum", checksums),
            ("site/main.go", main),
            ("words/go.mod", "module example.test/words\ngo 1.19\n"),
            ("words/words.go", words),
        ];
        Site::start().serves_each_change(&files, "downloading github.com/google/uuid");
    }

    #[test]
    fn maven_modules_with_a_plain_main_class() {
        let modules = "<packaging>pom</packaging><modules><module>words</module><module>web</module></modules>";
        let words = "<dependencies><dependency><groupId>test.example</groupId><artifactId>words</artifactId>
                     <version>1</version></dependency></dependencies>";
        let files: [(&str, &str); 5] = [
            ("pom.xml", &pom("shop", modules)),
            ("words/pom.xml", &pom("words", "")),
            ("words/src/main/java/Words.java", r#"class Words { static String word() { return "WORD"; } }"#),
            ("web/pom.xml", &pom("web", words)),
            ("web/src/main/java/Web.java", &java_server("Words.word()")),
        ];
        Site::start().serves_each_change(&files, "dependency:go-offline");
    }

    #[test]
    fn maven_plugins_do_not_see_the_downloads() {
        let resources = "<build><resources><resource><directory>.</directory>
                         <includes><include>**/*.pom</include></includes></resource></resources></build>";
        let word = r#"Web.class.getResource(".whisp-cache") == null ? "WORD" : "downloads""#;
        let files: [(&str, &str); 2] =
            [("pom.xml", &pom("shop", resources)), ("src/main/java/Web.java", &java_server(word))];
        Site::start().serves_each_change(&files, "dependency:go-offline");
    }

    #[test]
    fn spring_boot() {
        let group = "<groupId>org.springframework.boot</groupId>";
        let boot = format!(
            "<parent>{group}<artifactId>spring-boot-starter-parent</artifactId><version>3.4.1</version></parent>
             <dependencies><dependency>{group}<artifactId>spring-boot-starter-web</artifactId></dependency></dependencies>
             <build><plugins><plugin>{group}<artifactId>spring-boot-maven-plugin</artifactId></plugin></plugins></build>"
        );
        let main = r#"package shop;
            import org.springframework.web.bind.annotation.*;
            @org.springframework.boot.autoconfigure.SpringBootApplication @RestController public class Shop {
                @GetMapping("/") String page() { return "WORD"; }
                public static void main(String[] args) { org.springframework.boot.SpringApplication.run(Shop.class); }
            }"#;
        let files: [(&str, &str); 3] = [
            ("pom.xml", &pom("shop", &boot)),
            ("src/main/java/shop/Shop.java", main),
            ("src/main/resources/application.properties", "server.port=9090"),
        ];
        let site = Site::start();
        site.serves_each_change(&files, "dependency:go-offline");
        let limits = || site.user.run(&["app", "get", "shop"]).stdout;
        assert!(limits().contains("512 MB"), "{}", limits());
        assert_eq!(site.user.run(&["app", "deploy", "shop", "shop", "--memory", "384"]).code, 0);
        site.deploy("shop");
        assert!(limits().contains("384 MB"), "{}", limits());
    }

    #[test]
    fn a_lone_jar_gets_a_heap_within_its_memory_limit() {
        let site = Site::start();
        let source = site.user.write("Web.java", java_server("Runtime.getRuntime().maxMemory() >> 20"));
        let mut shell = Command::new("sh");
        shell.args(["-c", "javac Web.java && jar cfe web.jar Web Web.class"]).current_dir(source.parent().unwrap());
        assert!(shell.status().unwrap().success());
        let heap_mib: u32 = site.deploy("web.jar").1.parse().unwrap();
        assert!((200..=256).contains(&heap_mib), "{heap_mib}");
    }

    #[test]
    fn a_cargo_workspace_with_a_build_script() {
        let main = r#"use std::{io::{Read, Write}, net::TcpListener};
            fn main() {
                let listener = TcpListener::bind(format!("127.0.0.1:{}", std::env::var("PORT").unwrap())).unwrap();
                for mut stream in listener.incoming().flatten() {
                    _ = stream.read(&mut [0; 8192]);
                    _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", words::TEXT);
                }
            }"#;
        let package = |name: &str| format!("[package]\nname = '{name}'\nversion = '1.0.0'\nedition = '2021'\n");
        let files: [(&str, &str); 6] = [
            ("Cargo.toml", "[workspace]\nmembers = ['crates/*']\nresolver = '2'"),
            ("crates/web/Cargo.toml", &(package("web") + "[dependencies]\nitoa = '=1.0.11'\nwords.path = '../words'")),
            ("crates/web/src/main.rs", main),
            ("crates/words/Cargo.toml", &package("words")),
            ("crates/words/build.rs", r#"fn main() { println!("cargo:rustc-env=TEXT=WORD"); }"#),
            ("crates/words/src/lib.rs", r#"pub const TEXT: &str = env!("TEXT");"#),
        ];
        Site::start().serves_each_change(&files, "Compiling itoa");
    }
}
