//! The signatures of DigitalOcean Functions, and the functions that must not be taken for them.

use super::*;

/// `source` returns its context's activation ID and function name, and whether time is left.
fn assert_gets_context(developer: &Developer, kind: &str, source: &str) {
    developer.put(kind, None, source).expect(200);
    for _ in 0..2 {
        let record = developer.call();
        let name = format!("/{}/a", record["namespace"].as_str().unwrap());
        assert_eq!(record["response"]["result"]["seen"], json!([record["activationId"], name, true]), "{source}");
    }
}

#[test]
fn only_a_function_that_needs_a_context_gets_one() {
    let Some(developer) = Developer::with("php") else { return };
    for (kind, required, optional) in [
        (
            "python:default",
            "def main(e, c): return {'seen': [c.activation_id, c.function_name, c.get_remaining_time_in_millis() > 0]}",
            "def main(event, context=1): return {'n': context}",
        ),
        (
            "nodejs:default",
            "const main = (e, c) => ({ seen: [c.activationId, c.functionName, c.getRemainingTimeInMillis() > 0] })",
            "function main(event, context) { return { n: context || 1 } }",
        ),
        (
            "php:default",
            "<?php function main(array $e, object $c) {
                return ['seen' => [$c->activationId, $c->functionName, $c->getRemainingTimeInMillis() > 0]];
            }",
            "<?php function main($event, $context = 1) { return ['n' => $context]; }",
        ),
    ] {
        assert_gets_context(&developer, kind, required);
        assert_eq!(developer.result(kind, None, optional), json!({ "n": 1 }), "{kind}");
    }
}

mod slow {
    use super::*;

    #[test]
    fn javascript_and_python_variants() {
        let developer = Developer::start("");
        for (parameters, body, count) in [
            ("event, context", "", 2),
            ("{ a, b } = {}, /* the, context */ ctx", "if (!ctx.apiKey) {}", 2),
            ("event, { functionName }", "", 2),
            ("e, $", "const { deadline } = $", 2),
            ("{ a, context }", "", 1),
            ("event, context = {}", "context.deadline", 1),
            ("event, { retries } = {}", "", 1),
            ("event, ...context", "", 1),
            ("event, context", "if (context) context.succeed()", 1),
            ("event, context", "context?.functionName", 1),
            ("event, options", "options = options || {}; options.namespace", 1),
            ("event, callback", "", 1),
        ] {
            let source = format!("async function main({parameters}) {{ {body}; return [[...arguments].length] }}");
            assert_eq!(developer.result("nodejs:default", None, &source), json!([count]), "{source}");
        }
        for (source, count) in [
            ("async def main(): return [0]", 0),
            ("def main(*given): return [len(given)]", 1),
            ("def main(event=None, context=None): return [bool(event) + bool(context)]", 1),
            ("class A:\n def run(self, event): return [1]\nmain = A().run", 1),
            ("class A:\n def run(self, event, context): return [2]\nmain = A().run", 2),
            ("import functools\ndef f(event, n): return [n]\nmain = functools.wraps(f)(lambda *a: f(*a, 1))", 1),
        ] {
            assert_eq!(developer.result("python:default", None, source), json!([count]), "{source}");
        }
    }

    #[test]
    fn go_takes_a_context_and_returns_an_error() {
        const SOURCE: &str = r#"package main
            import ("context"; "errors"; "time")
            func Main(ctx context.Context, event struct{ Fail bool }) (map[string][]any, error) {
                if event.Fail { return nil, errors.New("broken") }
                end, _ := ctx.Deadline()
                seen := []any{ctx.Value("activation_id"), ctx.Value("function_name"), time.Until(end) > 0}
                return map[string][]any{"seen": seen}, nil
            }
            func Bare() {}
            func Absent(context.Context) (*int, error) { return nil, nil }
            func Sum(a, b int) int { return a + b }"#;
        let Some(developer) = Developer::with("go") else { return };
        let kind = "go:1.22";
        assert_gets_context(&developer, kind, SOURCE);
        developer.assert_fails("application error", "broken");
        assert_eq!(developer.result(kind, Some("bare"), SOURCE), json!({}));
        assert_eq!(developer.result(kind, Some("absent"), SOURCE), json!({}));
        developer.assert_refused(kind, Some("sum"), SOURCE, "`Sum` must be a func(");
    }
}
