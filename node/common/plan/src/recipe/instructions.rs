//! Splits a Dockerfile into its instructions. It is lenient, because the builder judges each of them.
//!
//! Source: moby/buildkit `frontend/dockerfile/parser/parser.go`.

use std::str::Lines;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Instruction {
    /// In upper case.
    pub keyword: String,
    /// Such as `from=build`, without their dashes.
    pub flags: Vec<String>,
    /// What follows the flags, on one line.
    pub arguments: String,
    pub here_documents: Vec<String>,
}

impl Instruction {
    /// The arguments, if they have the form of a JSON array.
    pub fn array(&self) -> Option<Vec<String>> {
        serde_json::from_str(&self.arguments).ok()
    }

    /// The elements of the array, or else the words.
    pub fn words(&self) -> Vec<String> {
        self.array().unwrap_or_else(|| self.arguments.split_whitespace().map(str::to_owned).collect())
    }

    fn parse(line: &str) -> Self {
        let (keyword, mut rest) = line.trim().split_once(char::is_whitespace).unwrap_or((line.trim(), ""));
        let mut flags = Vec::new();
        while let Some(flag) = pattern!(r#"^\s*--((?:"[^"]*"|'[^']*'|\S)+)"#).captures(rest) {
            flags.push(flag[1].replace(['"', '\''], ""));
            rest = &rest[flag[0].len()..];
        }
        Self { keyword: keyword.to_ascii_uppercase(), flags, arguments: rest.trim().to_owned(), ..Self::default() }
    }

    /// The delimiter of each here-document, and whether its lines may begin with tabs.
    fn delimiters(&self) -> Vec<(String, bool)> {
        if self.keyword == "ONBUILD" {
            let deferred = Self::parse(&self.arguments);
            return if deferred.keyword == "ONBUILD" { Vec::new() } else { deferred.delimiters() };
        }
        if !["RUN", "COPY", "ADD"].contains(&self.keyword.as_str()) || self.array().is_some() {
            return Vec::new();
        }
        let words = pattern!(r#"(?:<<-?[ \t]*|\\.|"(?:\\.|[^"\\])*"|'[^']*'|\S)+"#).find_iter(&self.arguments);
        let redirections = words.filter_map(|word| pattern!(r"^\d*<<(-?)\s*([^<]+)$").captures(word.as_str()));
        redirections.map(|found| (found[2].replace(['"', '\'', '\\'], ""), !found[1].is_empty())).collect()
    }
}

/// # Errors
/// If a here-document has no end.
pub(super) fn split(text: &str) -> Result<Vec<Instruction>, String> {
    let (escape, mut lines) = (escape_of(text), text.lines());
    let mut instructions = Vec::new();
    while let Some(line) = next_line(&mut lines, escape) {
        let mut instruction = Instruction::parse(&line);
        for (delimiter, allows_tabs) in instruction.delimiters() {
            let document = here_document(&mut lines, &delimiter, allows_tabs);
            instruction.here_documents.push(document.ok_or(format!("the here-document {delimiter:.40} has no end"))?);
        }
        instructions.push(instruction);
    }
    Ok(instructions)
}

/// The directives are the comments of the form `# name=value` with which a file begins.
fn escape_of(text: &str) -> char {
    let mut directives = text.lines().map_while(|line| pattern!(r"^\s*#\s*(\w+)\s*=\s*(.+?)\s*$").captures(line));
    if directives.any(|found| found[1].eq_ignore_ascii_case("escape") && &found[2] == "`") { '`' } else { '\\' }
}

/// Joins continued lines, and skips the comments and empty lines before and between them.
fn next_line(lines: &mut Lines<'_>, escape: char) -> Option<String> {
    let mut joined: Option<String> = None;
    for line in lines.filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#')) {
        let continued = line.trim_end().strip_suffix(escape).filter(|rest| !rest.ends_with(escape));
        joined.get_or_insert_default().push_str(continued.unwrap_or(line));
        if continued.is_none() {
            break;
        }
    }
    joined
}

fn here_document(lines: &mut Lines<'_>, delimiter: &str, allows_tabs: bool) -> Option<String> {
    let mut document = String::new();
    for line in lines.map(|line| if allows_tabs { line.trim_start_matches('\t') } else { line }) {
        if line == delimiter {
            return Some(document);
        }
        document.extend([line, "\n"]);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outline(text: &str) -> Vec<String> {
        let show = |it: Instruction| format!("{} {:?} {} {:?}", it.keyword, it.flags, it.arguments, it.here_documents);
        split(text).unwrap().into_iter().map(show).collect()
    }

    #[test]
    fn a_here_document_may_follow_a_command_and_hides_its_lines() {
        let text = "run cat > /a <<A && cat 3<<-'B'\nVOLUME /x\nA\n\tb\n\tB\nONBUILD COPY << C /c\nC\nVOLUME /y";
        let run = r#"RUN [] cat > /a <<A && cat 3<<-'B' ["VOLUME /x\n", "b\n"]"#;
        assert_eq!(outline(text), [run, r#"ONBUILD [] COPY << C /c [""]"#, "VOLUME [] /y []"]);
        for command in [r#"echo "a <<EOF""#, "echo $((1<<2))", "cat <<<text", r#"["cat", "<<EOF"]"#] {
            assert_eq!(outline(&format!("RUN {command}")), [format!("RUN [] {command} []")]);
        }
        assert_eq!(split("RUN <<EOF\n EOF").unwrap_err(), "the here-document EOF has no end");
    }

    #[test]
    fn lines_continue_across_comments_with_the_declared_escape() {
        let expected = [r#"COPY ["from=a b"] x y []"#];
        assert_eq!(outline("COPY --from=\"a b\" \\ \n# why\n\n x y\\"), expected);
        assert_eq!(outline("# syntax=x\n# escape = `\nCOPY --from='a b' x`\n y"), expected);
        assert_eq!(outline("# no directive\n# escape=`\nWORKDIR a`\nUSER b").len(), 2);
    }
}
