//! Refuses a function that the launcher cannot call. A build cannot ask the launcher, because starting the program
//! would run the action's `init` functions. All `code` here is without comments and strings.

use crate::PlanRefusal;

/// The name of each function, and the code after its opening parenthesis.
pub(super) fn declarations(code: &str) -> impl Iterator<Item = (&str, &str)> {
    let heads = pattern!(r"\bfunc\s+(\w+)\s*\(").captures_iter(code);
    heads.filter_map(move |head| Some((head.get(1)?.as_str(), &code[head.get(0)?.end()..])))
}

/// Build constraints may choose among several declarations of `function`, so one that fits is enough.
pub(super) fn check(code: &str, function: &str) -> Result<(), PlanRefusal> {
    let mut found = declarations(code).filter(|(name, _)| *name == function).peekable();
    if found.peek().is_some() && found.all(|(_, rest)| is_callable(rest) == Some(false)) {
        refuse!("`{function}` must be a func(context.Context, Event) (Result, error), or omit some of these");
    }
    Ok(())
}

/// `None` for a syntax error, which the compiler explains better.
fn is_callable(declaration: &str) -> Option<bool> {
    let (parameters, rest) = split_list(declaration)?;
    let results = match rest.trim_start().strip_prefix('(') {
        Some(list) => split_list(list)?.0,
        None => Vec::new(),
    };
    let has_context = parameters.first().is_some_and(|first| pattern!(r"\bContext$").is_match(first));
    let has_error = results.last().is_some_and(|last| pattern!(r"(^|\s)error$").is_match(last));
    Some(parameters.len() <= 1 + usize::from(has_context) && results.len() <= 1 + usize::from(has_error))
}

/// The items before the closing parenthesis, and the code after it.
fn split_list(code: &str) -> Option<(Vec<&str>, &str)> {
    let (mut items, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, character) in code.char_indices() {
        match character {
            ',' | ')' if depth == 0 => {
                items.push(code[start..at].trim());
                start = at + 1;
                if character == ')' {
                    items.retain(|item| !item.is_empty());
                    return Some((items, &code[start..]));
                }
            }
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ => {}
        }
    }
    None
}
