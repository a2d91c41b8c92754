//! The causes of failures, the waking and the end of functions in Go, Java and Ruby (P18).

use super::*;
use crate::lifecycle::idle_log;

const GO: &str = r#"package main
import ("errors"; "fmt"; "os"; "os/signal"; "strings"; "syscall"; "time")
func Main(args struct{ How string }) (map[string]any, error) {
    switch args.How {
    case "panic": panic("broken")
    case "nested": return nil, fmt.Errorf("%s: %w", strings.Repeat("x", 2000), errors.New("refused"))
    case "goroutine": go panic("unguarded"); time.Sleep(time.Minute)
    case "timer": time.AfterFunc(time.Second, func() { panic("overdue") })
    case "close":
        stop := make(chan os.Signal, 1)
        signal.Notify(stop, syscall.SIGTERM)
        go func() { <-stop; fmt.Println("pool closed"); os.Exit(0) }()
    }
    return nil, nil
}"#;

#[test]
fn go() {
    let Some(_) = servers::program("go") else { return };
    let developer = Developer::start("pause_grace = \"100ms\"");
    developer.put("go:default", None, GO).expect(200);
    for _ in 0..12 {
        developer.api.invoke("a", &json!({ "how": "timer" })).expect(200);
        // The timer becomes due while the container is paused.
        std::thread::sleep(Duration::from_millis(1200));
    }
    idle_log(&developer.api, "a", "panic: overdue");
    let failures = [
        ("panic", "panic: broken (main.go, line 5)"),
        ("nested", "x…; caused by error: refused"),
        ("goroutine", "code 2: panic: unguarded"),
    ];
    developer.assert_lifecycle("go:default", None, GO, &failures);
}

const JAVA: &str = r#"import com.google.gson.*;
public class Hello {
    public static JsonObject main(JsonObject args) {
        String how = args.get("how").getAsString();
        if (how.equals("nested")) throw new IllegalStateException("unpaid", new java.io.IOException("refused"));
        if (how.equals("nan")) args.addProperty("mean", Double.NaN);
        if (how.equals("circle")) args.add("self", args);
        if (how.equals("close")) Runtime.getRuntime().addShutdownHook(new Thread(() -> System.out.println("pool closed")));
        return args;
    }
}"#;

#[test]
fn java() {
    let Some(developer) = Developer::with("mvn") else { return };
    let failures = [
        ("nested", "unpaid (Hello.java, line 5); caused by java.io.IOException: refused"),
        ("nan", "cannot be sent as JSON: Numeric values must be finite, but was NaN"),
        ("circle", "cannot be sent as JSON: it is circular"),
    ];
    developer.assert_lifecycle("java:default", Some("Hello"), JAVA, &failures);
}

const RUBY: &str = "def main(args)
  abort('no database') if args['how'] == 'abort'
  at_exit { puts 'pool closed' } if args['how'] == 'close'
  args['how'] == 'nested' ? args.fetch('card') : {}
rescue KeyError
  raise 'unpaid'
end";

#[test]
fn ruby() {
    let Some(developer) = Developer::with("ruby") else { return };
    let failures = [
        ("nested", "RuntimeError: unpaid (main.rb, line 6); caused by KeyError"),
        ("abort", "code 1: fatal error: SystemExit: no database (main.rb, line 2)"),
    ];
    developer.assert_lifecycle("ruby:default", None, RUBY, &failures);
}
