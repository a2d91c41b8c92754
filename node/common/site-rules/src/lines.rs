//! The lines of a rule file, and the warnings about them.

const MAX_FILE_BYTES: usize = 2 << 20;
/// One UTF-16 unit more than is parsed, which exposes a larger file.
pub const READ_LIMIT: u64 = MAX_FILE_BYTES as u64 + 2;
/// Without comments and empty lines.
const MAX_LINES: usize = 20_000;
const MAX_LINE_BYTES: usize = 8 << 10;
/// For each file.
const MAX_WARNINGS: usize = 100;
const MAX_QUOTED_CHARS: usize = 80;

pub(crate) struct RuleFile {
    pub name: &'static str,
    text: String,
    is_truncated: bool,
}

pub(crate) enum LineProblem {
    /// The line is not applied, for this reason.
    Skipped(String),
    /// The line is applied, but this keeps it from having an effect.
    Ineffective(&'static str),
    /// The line is meant to hide a file, but the file takes precedence.
    Exposing(&'static str),
}

pub(crate) struct Problems {
    pub warnings: Vec<String>,
    /// The first warning about a rule that the site cannot do without.
    pub essential: Option<String>,
}

impl<T: Into<String>> From<T> for LineProblem {
    fn from(cause: T) -> Self {
        Self::Skipped(cause.into())
    }
}

impl RuleFile {
    pub fn new(name: &'static str, bytes: Vec<u8>) -> Self {
        let is_truncated = bytes.len() > MAX_FILE_BYTES;
        // A comment in another encoding must not disable the rules around it.
        let mut text = whisp_base::text::scan(&bytes).replace("\r\n", "\n").replace('\r', "\n");
        if is_truncated {
            text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
        }
        Self { name, text, is_truncated }
    }

    /// Calls `parse_line` for each line that is neither empty nor a comment.
    pub fn parse(
        &self,
        is_essential: fn(&str) -> bool,
        mut parse_line: impl FnMut(&str) -> Result<(), LineProblem>,
    ) -> Problems {
        let name = self.name;
        let (mut warnings, mut essential) = (Vec::new(), None);
        let mut lines = self.lines();
        for (number, line) in lines.by_ref().take(MAX_LINES) {
            let Err(problem) = parse_line(line) else { continue };
            let subject = format!("{name}:{number}: {}", describe(line));
            let (warning, is_essential) = match problem {
                LineProblem::Skipped(cause) => {
                    // A garbled line may be any rule.
                    let is_garbled = whisp_base::text::decode_list(line.as_bytes()).is_err();
                    (format!("{subject} is not applied: {cause}"), is_garbled || is_essential(line))
                }
                LineProblem::Ineffective(cause) => (format!("{subject} has no effect: {cause}"), false),
                LineProblem::Exposing(cause) => (format!("{subject} has no effect: {cause}"), true),
            };
            essential = essential.or_else(|| is_essential.then(|| warning.clone()));
            warnings.push(warning);
        }
        let count = warnings.len();
        warnings.truncate(MAX_WARNINGS);
        if count > warnings.len() {
            warnings.push(format!("{name}: {} more lines have such problems", count - warnings.len()));
        }
        let (number, limit) = match lines.next() {
            Some((number, _)) => (number, format!("{MAX_LINES} lines")),
            None if self.is_truncated => (self.text.lines().count() + 1, format!("{} MB", MAX_FILE_BYTES >> 20)),
            None => return Problems { warnings, essential },
        };
        warnings.push(format!("{name}:{number}: the rest of the file is not applied: it exceeds the limit of {limit}"));
        Problems { essential: essential.or_else(|| warnings.last().cloned()), warnings }
    }

    /// Percent-encoding may triple a line, and each placeholder and condition has allocations of its own.
    pub fn memory_bytes(&self) -> u64 {
        let bytes = |line: &str| 512 + 3 * line.len() + 128 * line.matches([':', '*', '=']).take(32).count();
        self.lines().take(MAX_LINES).map(|(_, line)| bytes(line) as u64).sum()
    }

    pub fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        (1..).zip(self.text.lines()).filter(|(_, line)| !matches!(line.trim_start().chars().next(), None | Some('#')))
    }
}

/// Fails for a line that neither format can use.
pub(crate) fn check_text(line: &str) -> Result<(), LineProblem> {
    if line.len() > MAX_LINE_BYTES {
        return Err(format!("it exceeds the limit of {} KB", MAX_LINE_BYTES >> 10).into());
    }
    if line.contains(|it: char| it == char::REPLACEMENT_CHARACTER || it.is_control() && it != '\t') {
        return Err("it has a control character or is not UTF-8".into());
    }
    Ok(())
}

/// Quotes only a leading path, because the rest of a line may hold a password or a build's secret.
pub(crate) fn describe(line: &str) -> String {
    let Some(path) = line.split_whitespace().next().filter(|word| word.starts_with('/')) else {
        return "the line".to_owned();
    };
    let shown: String = path.chars().filter(|it| !it.is_control()).take(MAX_QUOTED_CHARS).collect();
    format!("the rule for `{shown}`")
}
