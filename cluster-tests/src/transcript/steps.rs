//! Splits a Markdown page into its commands and its other code blocks.

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub kind: StepKind,
    /// One command, or the contents of a block.
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepKind {
    /// A command of a `console` block, with the output below it.
    Console { shown: String },
    /// A command of an `sh` block.
    Shell,
    /// Any other block. `info` is the text after its opening fence.
    Block { info: String },
}

impl Step {
    pub fn is_command(&self) -> bool {
        !matches!(self.kind, StepKind::Block { .. })
    }
}

/// # Panics
/// If a `console` block does not start with a command.
pub fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        let Some((indent, info)) = line.split_once("```").filter(|(indent, _)| indent.trim().is_empty()) else {
            continue;
        };
        let block = lines.by_ref().map(|line| line.strip_prefix(indent).unwrap_or(line));
        let text = block.take_while(|line| *line != "```").collect::<Vec<_>>().join("\n");
        match info {
            "console" => steps.extend(console_commands(&text)),
            "sh" | "bash" | "shell" if !text.starts_with("#!") => steps.extend(shell_commands(&text)),
            _ => steps.push(Step { kind: StepKind::Block { info: info.to_owned() }, text }),
        }
    }
    steps
}

fn console_commands(block: &str) -> impl Iterator<Item = Step> {
    assert!(block.starts_with("$ "), "a console block starts with a command:\n{block}");
    block[2..].split("\n$ ").map(|entry| {
        let (command, shown) = entry.split_once('\n').unwrap_or((entry, ""));
        Step { kind: StepKind::Console { shown: shown.to_owned() }, text: command.to_owned() }
    })
}

/// An indented line continues the command above it.
fn shell_commands(block: &str) -> Vec<Step> {
    let mut commands: Vec<Step> = Vec::new();
    for line in block.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match commands.last_mut() {
            Some(command) if line.starts_with(' ') => command.text.extend(["\n", line]),
            _ => commands.push(Step { kind: StepKind::Shell, text: line.to_owned() }),
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_in_lists_and_across_lines() {
        let page = "1. Run:\n\n   ```sh\n   # note\n   a \\\n     b\n\n   c\n   ```\n\
                    ```console\n$ d\noutput\n$ e\n```\n```sh\n#!/bin/sh\nf\n```\n```sh title=\".env\"\nG=1\n```";
        let commands: Vec<String> = steps(page).into_iter().filter(Step::is_command).map(|step| step.text).collect();
        assert_eq!(commands, ["a \\\n  b", "c", "d", "e"]);
    }
}
