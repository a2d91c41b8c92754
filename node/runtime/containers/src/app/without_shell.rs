//! Commands in an image that has no `/bin/sh`.

use crate::provision::CreateError;

/// The program and the arguments of `command`, if it needs a shell only to remove its quotes.
pub(crate) fn arguments(command: &str) -> Result<Vec<String>, CreateError> {
    let names_program = |words: &Vec<String>| words.first().is_some_and(|first| !first.contains('='));
    let words = shlex::split(command).filter(names_program).filter(|_| !has_shell_syntax(command.trim()));
    words.ok_or_else(|| {
        CreateError::Developer(
            "The app's image has no /bin/sh, so a command can only be a program and its arguments.".to_owned(),
        )
    })
}

fn has_shell_syntax(command: &str) -> bool {
    let (mut characters, mut quote) = (command.chars(), None);
    while let Some(character) = characters.next() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (Some('\''), _) => {}
            (_, '\\') => _ = characters.next(),
            (_, '$' | '`') | (None, '|' | '&' | ';' | '<' | '>' | '(' | ')' | '*' | '\n') => return true,
            (None, '\'' | '"') => quote = Some(character),
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quoting_works_without_a_shell() {
        assert_eq!(arguments(r#"/db --to=x 'a $b' "c;'" \&"#).unwrap(), ["/db", "--to=x", "a $b", "c;'", "&"]);
        for command in ["a && b", "a > b", r#"a "$B""#, "A=1 b", "a 'b", "a\nb", "# a"] {
            assert!(arguments(command).is_err(), "{command}");
        }
    }
}
