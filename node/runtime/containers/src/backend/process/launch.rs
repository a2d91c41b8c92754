//! The launcher files and the interpreter options that start them.

use protocol::ByteSize;

/// File names and contents. Containers see them in `/whisp`.
pub(super) const FILES: &[(&str, &str)] = &[
    ("launcher.js", include_str!("../../../../../launchers/launcher.js")),
    ("concurrent.js", include_str!("../../../../../launchers/concurrent.js")),
    ("composer.js", include_str!("../../../../../launchers/composer.js")),
    ("context.js", include_str!("../../../../../launchers/context.js")),
    ("es-modules.js", include_str!("../../../../../launchers/es-modules.js")),
    ("failures.js", include_str!("../../../../../launchers/failures.js")),
    ("init-errors.js", include_str!("../../../../../launchers/init-errors.js")),
    ("inspect.js", include_str!("../../../../../launchers/inspect.js")),
    ("responses.js", include_str!("../../../../../launchers/responses.js")),
    ("restart.js", include_str!("../../../../../launchers/restart.js")),
    ("streams.js", include_str!("../../../../../launchers/streams.js")),
    ("v8-flags.js", include_str!("../../../../../launchers/v8-flags.js")),
    ("whisp_async.py", include_str!("../../../../../launchers/whisp_async.py")),
    ("whisp_context.py", include_str!("../../../../../launchers/whisp_context.py")),
    ("whisp_failure.py", include_str!("../../../../../launchers/whisp_failure.py")),
    ("whisp_fork.py", include_str!("../../../../../launchers/whisp_fork.py")),
    ("whisp_fork_check.py", include_str!("../../../../../launchers/whisp_fork_check.py")),
    ("whisp_fork_files.py", include_str!("../../../../../launchers/whisp_fork_files.py")),
    ("whisp_fork_helpers.py", include_str!("../../../../../launchers/whisp_fork_helpers.py")),
    ("whisp_fork_reset.py", include_str!("../../../../../launchers/whisp_fork_reset.py")),
    ("whisp_fork_threads.py", include_str!("../../../../../launchers/whisp_fork_threads.py")),
    ("whisp_fork_trial.py", include_str!("../../../../../launchers/whisp_fork_trial.py")),
    ("whisp_idle.py", include_str!("../../../../../launchers/whisp_idle.py")),
    ("whisp_stream.py", include_str!("../../../../../launchers/whisp_stream.py")),
    ("launcher.py", include_str!("../../../../../launchers/launcher.py")),
    ("whisp_layout.py", include_str!("../../../../../launchers/whisp_layout.py")),
    ("whisp_process.py", include_str!("../../../../../launchers/whisp_process.py")),
    ("zygote.py", include_str!("../../../../../launchers/zygote.py")),
    // The forms of apps.
    ("app-server.js", include_str!("../../../../../launchers/app-server.js")),
    ("compile-cache.js", include_str!("../../../../../launchers/compile-cache.js")),
    ("wait-until.js", include_str!("../../../../../launchers/wait-until.js")),
    ("fetch.js", include_str!("../../../../../launchers/fetch.js")),
    ("lambda.js", include_str!("../../../../../launchers/lambda.js")),
    ("lambda-console.js", include_str!("../../../../../launchers/lambda-console.js")),
    ("lambda-event.js", include_str!("../../../../../launchers/lambda-event.js")),
    ("whisp_app.py", include_str!("../../../../../launchers/whisp_app.py")),
    ("whisp_asgi.py", include_str!("../../../../../launchers/whisp_asgi.py")),
    ("whisp_background.py", include_str!("../../../../../launchers/whisp_background.py")),
    ("whisp_wsgi.py", include_str!("../../../../../launchers/whisp_wsgi.py")),
    ("whisp_http.py", include_str!("../../../../../launchers/whisp_http.py")),
    ("whisp_lambda.py", include_str!("../../../../../launchers/whisp_lambda.py")),
    ("whisp_lambda_event.py", include_str!("../../../../../launchers/whisp_lambda_event.py")),
    ("whisp_lambda_logging.py", include_str!("../../../../../launchers/whisp_lambda_logging.py")),
];

/// The variable that lets `launcher.js` load `inspect.js`.
pub(super) const MAY_INSPECT: &str = "__WHISP_MAY_INSPECT";

/// What `inspect.js` logs in a container of the inspected action whose inspector is closed.
pub(super) const NO_DEBUGGER: &str = "whisp: this activation ran in a container without the debugger";

/// V8's default size of a semi-space on a large machine, in MiB.
const MAX_SEMI_SPACE_MIB: u64 = 16;

/// Options that precede the launcher on Node.js's command line. `v8-flags.js` and `launcher.js` reset them again.
///
/// Node.js cannot see a sandbox's memory limit, and would let garbage grow far beyond it. The heap, which is the old
/// space and three semi-spaces, gets the whole of `memory`: V8 collects more often as it nears that size, and no
/// action that fits into its container is refused by V8.
pub(super) fn node_options(memory: ByteSize) -> Vec<String> {
    let memory_mib = memory.as_mib();
    // V8 would round up to a power of two.
    let semi_space_mib = 1 << (memory_mib / 32).clamp(1, MAX_SEMI_SPACE_MIB).ilog2();
    // Zero would select the default size.
    let old_space_mib = memory_mib.saturating_sub(3 * semi_space_mib).max(1);
    vec![
        // As in OpenWhisk's images.
        "--expose-gc".to_owned(),
        format!("--max-old-space-size={old_space_mib}"),
        format!("--max-semi-space-size={semi_space_mib}"),
    ]
}

/// The value of `GOMEMLIMIT`. Go cannot see a sandbox's limit, and would let its heap grow to twice the live data.
///
/// The limit is soft, so it leaves room for an overshoot, and for the launcher and the program's code.
pub(super) fn go_memory_limit(memory: ByteSize) -> String {
    format!("{}MiB", memory.as_mib() * 85 / 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heap_is_as_large_as_the_memory_limit() {
        for (memory, old, semi) in [(0, 1, 1), (128, 116, 4), (200, 188, 4), (256, 232, 8), (4096, 4048, 16)] {
            let expected = [format!("--max-old-space-size={old}"), format!("--max-semi-space-size={semi}")];
            assert_eq!(node_options(ByteSize::mib(memory))[1..], expected);
        }
    }
}
