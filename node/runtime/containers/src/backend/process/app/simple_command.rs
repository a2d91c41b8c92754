//! Recognizes the shell commands that only start one program. In doubt, a command keeps its shell. No I/O.

use std::{iter::Peekable, str::Chars};

use whisp_sandbox::DirectCommand;

/// Reserved words and built-ins of dash, bash and BusyBox. A program of the same name may behave differently.
const SHELL_WORDS: &str = ". : alias bg bind break builtin caller case cd chdir command compgen complete continue coproc \
    declare dirs disown do done echo elif else enable esac eval exec exit export false fc fg fi for function getopts \
    hash help history if in jobs kill let local logout mapfile popd printf pushd pwd read readarray readonly return \
    select set shift shopt source suspend test then time times trap true type typeset ulimit umask unalias unset until \
    wait while";

/// A command is sent to the sandbox in both forms, in one message of limited size.
const MAX_BYTES: usize = 4096;

/// What `/bin/sh -c COMMAND` would execute, if `command` is `[NAME=VALUE]... [exec] PROGRAM [ARGUMENT]...` with no
/// other syntax than quotes and `$PORT`. A later entry of `env` replaces an earlier one.
pub(super) fn parse(command: &str, env: &[(String, String)]) -> Option<DirectCommand> {
    let port = value_of("PORT", env).filter(|port| port.parse::<u16>().is_ok())?;
    // To a shell, an empty entry means the working directory.
    if command.len() > MAX_BYTES || value_of("PATH", env)?.split(':').any(str::is_empty) {
        return None;
    }
    let mut rest = command.trim_matches([' ', '\n']).chars().peekable();
    let mut direct = DirectCommand::default();
    while let Some(name) = assigned_name(&mut rest) {
        if name == "PORT" || name == "PATH" {
            return None;
        }
        direct.env.push((name, word(&mut rest, port)?));
    }
    while rest.peek().is_some() {
        direct.argv.push(word(&mut rest, port)?);
    }
    if direct.env.is_empty() && direct.argv.first()? == "exec" {
        direct.argv.remove(0);
    }
    let program = direct.argv.first()?;
    let needs_shell = program.starts_with('-') || SHELL_WORDS.split(' ').any(|word| word == program);
    (!needs_shell).then_some(direct)
}

pub(super) fn value_of<'a>(name: &str, env: &'a [(String, String)]) -> Option<&'a str> {
    env.iter().rfind(|(other, _)| other == name).map(|(_, value)| value.as_str())
}

/// Consumes `NAME=`, if that comes next.
fn assigned_name(rest: &mut Peekable<Chars<'_>>) -> Option<String> {
    let mut ahead = rest.clone();
    let name = identifier(&mut ahead);
    if name.chars().next()?.is_ascii_digit() || ahead.next()? != '=' {
        return None;
    }
    *rest = ahead;
    Some(name)
}

/// Consumes one word and the spaces after it.
fn word(rest: &mut Peekable<Chars<'_>>, port: &str) -> Option<String> {
    let (mut word, mut quote) = (String::new(), None);
    while let Some(character) = rest.next() {
        match (quote, character) {
            (_, '\0') => return None,
            (None, ' ') => break,
            (None, '\'' | '"') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            (Some('\''), _) => word.push(character),
            (_, '$') => {
                port_variable(rest)?;
                word.push_str(port);
            }
            (_, '\\' | '`') => return None,
            (None, _) if !character.is_alphanumeric() && !"_-+./:,=@%".contains(character) => return None,
            _ => word.push(character),
        }
    }
    while rest.next_if_eq(&' ').is_some() {}
    quote.is_none().then_some(word)
}

/// Consumes `PORT`, `{PORT}` or `{PORT:-8000}`.
fn port_variable(rest: &mut Peekable<Chars<'_>>) -> Option<()> {
    let has_braces = rest.next_if_eq(&'{').is_some();
    if identifier(rest) != "PORT" {
        return None;
    }
    if has_braces {
        if rest.next_if_eq(&':').is_some() {
            rest.next_if_eq(&'-')?;
            identifier(rest);
        }
        rest.next_if_eq(&'}')?;
    }
    Some(())
}

fn identifier(rest: &mut Peekable<Chars<'_>>) -> String {
    std::iter::from_fn(|| rest.next_if(|next| next.is_ascii_alphanumeric() || *next == '_')).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use std::process::Command;

    use super::*;

    pub fn environment(path: &str) -> Vec<(String, String)> {
        vec![("PORT".to_owned(), "8080".to_owned()), ("PATH".to_owned(), path.to_owned())]
    }

    #[test]
    fn a_simple_command_runs_as_it_does_in_a_shell() {
        let env = environment("/usr/bin:/bin");
        let output = |command: &mut Command| command.envs(env.clone()).output().unwrap();
        for command in [
            " env printf '<%s>'  a=b --c=d,e:f/é '' \"\" \n",
            r#"env printf '<%s>' :$PORT "${PORT}1" ${PORT:-80} '$PORT\' a"b 'c"'d;*'"#,
            "exec printenv PORT",
            "A=1 B= C='x y'=$PORT  A=2 printenv A B C",
        ] {
            let direct = parse(command, &env).expect(command);
            let ours = output(Command::new(&direct.argv[0]).args(&direct.argv[1..]).envs(direct.env));
            assert!(ours.status.success(), "{command}");
            assert_eq!(ours, output(Command::new("/bin/sh").args(["-c", command])), "{command}");
        }
    }

    #[test]
    fn anything_else_keeps_its_shell() {
        let operators = ["a && b", "a;b", "a | b", "a &", "a\nb", "a\tb", "a >b", "(a)", "! a", "a #b", "a 'b"];
        let expansions = ["a *", "a ?", "a [b]", "a ~", "a {b,c}", "a \\b", "a \"`b`\"", "a $(b)", "a $PORTS"];
        let others = ["", "A=1", "exec", "exec -a b c", "echo a", "time a", "PATH=. a", "PORT=1 a", "a ${PORT:+1}"];
        for command in [&operators[..], &expansions, &others].concat() {
            assert!(parse(command, &environment("/bin")).is_none(), "{command}");
        }
        assert!(parse("a", &environment(":/bin")).is_none());
    }
}
