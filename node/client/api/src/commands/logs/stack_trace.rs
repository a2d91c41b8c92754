//! Keeps the tail of an app's output from beginning in the middle of a stack trace.

use whisp_public_api::bodies::logs::LogLine;

/// A tail grows by at most this many lines.
pub(super) const MAX_LINES: u32 = 100;

/// Keeps the last `count` of the apps' `lines`, and the beginning of a stack trace that those would cut. The lines of
/// running activations all stay.
pub(super) fn keep_tail(lines: &mut Vec<LogLine>, count: usize) {
    let of_apps: Vec<&LogLine> = lines.iter().filter(|line| line.activation_id.is_none()).collect();
    let mut first: usize = of_apps.len().saturating_sub(count);
    while first > 0 && of_apps.get(first).is_some_and(|line| continues(of_apps[first - 1], line)) {
        first -= 1;
    }
    let mut passed: usize = 0;
    lines.retain(|line| {
        passed += usize::from(line.activation_id.is_none());
        line.activation_id.is_some() || passed > first
    });
}

/// Frames are indented. Python's message follows them, and Node.js closes the properties of an error with a brace.
fn continues(previous: &LogLine, line: &LogLine) -> bool {
    let is_indented = |line: &LogLine| line.text.starts_with([' ', '\t']);
    let has_same_source = (&previous.name, &previous.node, &previous.stream) == (&line.name, &line.node, &line.stream);
    let is_message =
        previous.text.starts_with("  ") && line.text.split(':').next().is_some_and(|it| it.ends_with("Error"));
    has_same_source && (is_indented(line) || is_message || line.text == "}" || line.text.starts_with("Caused by:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(text: &str, count: usize) -> String {
        let line = |text: &str| LogLine { text: text.to_owned(), ..LogLine::default() };
        let mut lines: Vec<LogLine> = text.split('|').map(line).collect();
        keep_tail(&mut lines, count);
        lines.iter().map(|line| line.text.as_str()).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn a_tail_begins_with_the_message_of_its_first_frame() {
        assert_eq!(
            tail("ready|Error: declined|    at a|    at b {|  code: 7|}|done", 2),
            "Error: declined|    at a|    at b {|  code: 7|}|done"
        );
        assert_eq!(tail("ready|Traceback:|  File a|KeyError: 7", 1), "Traceback:|  File a|KeyError: 7");
        assert_eq!([tail("a|b|c", 2), tail("a| b", 0), tail("a", 5)], ["b|c", "", "a"]);
    }
}
