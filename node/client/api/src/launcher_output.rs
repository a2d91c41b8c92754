//! Recognizes what a launcher, and the interpreter that runs it, print while they load an action's code.

/// What follows a package's name in a launcher's warning.
const STOCK_STANDS_IN: &str = " is not installed, so imports of it get the stock library";
/// The remedy in a launcher's error for the import of a stock library that is missing.
const INSTALL_LIBRARIES: &str = "`whisp runtimes install`";
/// Signs of a mistake in the code itself.
const SOURCE_ERRORS: &[&str] = &[
    "ReferenceError",
    "NameError",
    "cannot import name",
    "Action entrypoint",
    "SyntaxError",
    "IndentationError",
    "TabError",
    "No module named",
    "Cannot find module",
    "Cannot find package",
];

/// Whether `line` shows that the code is wrong, whatever its inputs and the services that it uses.
pub(crate) fn is_source_error(line: &str) -> bool {
    // `JSON.parse` throws a SyntaxError too.
    !line.contains("JSON") && SOURCE_ERRORS.iter().any(|sign| line.contains(sign))
}

/// Whether `text` says that the code imports a stock library that the node lacks.
pub fn lacks_stock_library(text: &str) -> bool {
    text.contains(INSTALL_LIBRARIES)
}

/// Whether the `output` of an initialization says that imports of `package` get a stock library.
pub(crate) fn has_stand_in(output: &[String], package: &str) -> bool {
    let warning = format!("warning: {package}{STOCK_STANDS_IN}");
    output.iter().any(|line| line.starts_with(&warning))
}

/// Whether `line` is a stack frame of Node.js or of the launcher.
pub(crate) fn is_runtime_frame(line: &str) -> bool {
    let Some(frame) = line.trim_start().strip_prefix("at ") else { return false };
    let place = frame.rsplit([' ', '(']).next().unwrap_or(frame);
    place.starts_with("node:") || place.starts_with("/whisp/")
}

/// `line` without the words that a launcher puts before the error of an initialization.
pub(crate) fn without_error_prefix(line: &str) -> &str {
    line.trim_start_matches("Error during initialization: ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_launchers_print_the_phrases_about_stock_libraries() {
        for source in
            [include_str!("../../../launchers/launcher.js"), include_str!("../../../launchers/whisp_layout.py")]
        {
            // JavaScript's template strings escape their backticks.
            let source = source.replace("\\`", "`");
            assert!(source.contains(STOCK_STANDS_IN));
            assert!(source.contains(INSTALL_LIBRARIES));
        }
    }
}
