//! Errors name the user's file and line.

use cluster_tests::{client_command::ClientCommand, feeds::TIMEOUT, node::Options, wait};

use super::start;

/// Deploys `code` as line 7 of `file`, and returns what the failed deployment or else the failed call prints.
fn failure(user: &ClientCommand, file: &str, code: &str) -> String {
    user.write(file, format!("{}{code}\n", "\n".repeat(6)));
    let updated = user.run(&["action", "update", "f", file, "--no-check"]);
    let failed = if updated.code == 0 { user.run(&["action", "invoke", "f", "-r"]) } else { updated };
    format!("{}{}", failed.stdout, failed.stderr)
}

#[test]
fn errors_in_javascript_and_python_name_their_file_and_line() {
    let (_node, user) = start(Options::default());
    for (file, code, expected) in [
        ("price.js", "async function main() { throw new Error('no'); }", "at main (price.js:7:31)"),
        ("price.js", "function main() { 1 2 }", "at price.js:7:21"),
        ("unclosed.js", "await 1; function main() {", "at unclosed.js:7"),
        ("price.mjs", "export async function main() { throw new Error('no'); }", "(price.mjs:7:38)"),
        ("price.mjs", "export function main() { 1 2 }", "at price.mjs:7:28"),
        ("price.py", "def main(args:", "(price.py, line 7)"),
        ("json.py", "import json; json.loads('')", "(char 0) (json.py, line 7)"),
    ] {
        let printed = failure(&user, file, code);
        assert!(printed.contains(expected), "{code}: {printed}");
    }

    user.write("manifest.yaml", "packages: {shop: {actions: {total: {function: src/sum.py}}}}");
    user.write("src/sum.py", "def main(args):\n    return {'n': int('two')}\n");
    user.ok(&["deploy"]);
    user.run(&["action", "invoke", "shop/total", "-r"]);
    wait::eventually(TIMEOUT, "the traceback", || {
        let logs = user.run(&["logs", "shop/total"]).stdout;
        if logs.contains("/sum.py\", line 2, in main") && logs.contains("int('two')") { Ok(()) } else { Err(logs) }
    });
}

mod slow {
    use super::*;

    #[test]
    fn errors_in_typescript_name_their_file_and_line() {
        let (_node, user) = start(Options::default());
        for code in ["async function main(n: number) { throw new Error('no'); }", "function main(n: number) { 1 2 }"] {
            let printed = failure(&user, "price.ts", code);
            assert!(printed.contains("price.ts:7:"), "{code}: {printed}");
        }
    }
}
