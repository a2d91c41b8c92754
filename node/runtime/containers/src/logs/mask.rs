//! Replaces secrets in a container's output, before anything splits or truncates its lines.

mod forms;
mod jwt;

use std::{
    fmt,
    ops::{Bound, Range},
    sync::{Arc, OnceLock},
};

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use memchr::{memmem, memrchr};
use parking_lot::RwLock;

use super::SENTINEL;

/// Shorter texts occur by chance, and hiding them would garble the log.
const MIN_LENGTH: usize = 4;
const ELLIPSIS: char = '…';
const REPLACEMENT: &[u8] = b"***";

/// Finds the secrets of one action, in all their forms. The action's containers share it.
pub struct SecretPatterns {
    values: Vec<String>,
    /// Built for the first output, so that an action that logs nothing does not pay for it.
    searcher: OnceLock<AhoCorasick>,
}

impl SecretPatterns {
    pub fn new(values: Vec<String>) -> Self {
        Self { values, searcher: OnceLock::new() }
    }

    fn searcher(&self) -> &AhoCorasick {
        self.searcher.get_or_init(|| {
            // The default for few patterns is a DFA, which would take megabytes for one private key.
            let built =
                AhoCorasick::builder().kind(Some(AhoCorasickKind::ContiguousNFA)).build(forms::of(&self.values));
            built.expect("the patterns are bounded far below the automaton's capacity")
        })
    }
}

/// What the output of one container must not show.
pub struct LogMask {
    secrets: Option<Arc<SecretPatterns>>,
    /// The container's own tokens and the keys of its calls, which have no characters to escape. None is ever removed,
    /// because the code can keep a key and print it later.
    tokens: RwLock<Vec<memmem::Finder<'static>>>,
}

impl fmt::Debug for LogMask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogMask")
    }
}

impl LogMask {
    pub fn new(secrets: Option<Arc<SecretPatterns>>, tokens: &[&str]) -> Self {
        let mask = Self { secrets, tokens: RwLock::default() };
        tokens.iter().for_each(|token| mask.add_token(token));
        mask
    }

    /// The mask of `values` for `texts` alone. It leaves out the values that cannot occur in them, and so is cheap to
    /// build even for large arguments.
    pub fn for_texts(values: &[String], texts: &[&str]) -> Self {
        let may_occur = |line: &String| texts.iter().any(|text| forms::may_occur(line, text));
        let lines: Vec<String> = forms::lines(values).into_iter().filter(may_occur).collect();
        Self::new((!lines.is_empty()).then(|| Arc::new(SecretPatterns::new(lines))), &[])
    }

    /// Masks `token` in all further output of the containers that have this mask.
    pub fn add_token(&self, token: &str) {
        let is_token = |known: &memmem::Finder<'_>| known.needle() == token.as_bytes();
        if token.len() < MIN_LENGTH || self.tokens.read().iter().any(is_token) {
            return;
        }
        let mut tokens = self.tokens.write();
        if !tokens.iter().any(is_token) {
            tokens.push(memmem::Finder::new(token.as_bytes()).into_owned());
        }
    }

    pub fn token_count(&self) -> usize {
        self.tokens.read().len()
    }

    /// Masks a text that has not been cut.
    pub fn apply(&self, text: &str) -> String {
        let mut masked = Vec::new();
        self.write(text.as_bytes(), 0..text.len(), &mut |bytes| masked.extend_from_slice(bytes));
        String::from_utf8_lossy(&masked).into_owned()
    }

    /// Masks the start of a longer text. It omits the end, where a secret may have been cut.
    pub fn apply_to_prefix(&self, prefix: &[u8]) -> Vec<u8> {
        let mut masked = Vec::new();
        let end = prefix.len().saturating_sub(self.context());
        self.write(prefix, 0..end, &mut |bytes| masked.extend_from_slice(bytes));
        masked
    }

    /// Masks a text in which each ellipsis may stand for an omitted part, so that only the beginning of a secret is left.
    pub fn apply_to_shortened(&self, text: &str) -> String {
        let mut secrets = self.find(text.as_bytes());
        if text.contains(ELLIPSIS) {
            secrets.extend(self.find_cut(text));
            secrets.sort_unstable_by_key(|range| range.start);
        }
        let mut masked = Vec::new();
        replace(text.as_bytes(), 0..text.len(), secrets, &mut |bytes| masked.extend_from_slice(bytes));
        String::from_utf8_lossy(&masked).into_owned()
    }

    /// The beginnings of secrets that end at an ellipsis.
    fn find_cut(&self, text: &str) -> Vec<Range<usize>> {
        let mut patterns = self.secrets.as_ref().map(|secrets| forms::of(&secrets.values)).unwrap_or_default();
        patterns.extend(self.tokens.read().iter().map(|token| String::from_utf8_lossy(token.needle()).into_owned()));
        let begins_secret = |part: &str| {
            let next = patterns.range::<str, _>((Bound::Included(part), Bound::Unbounded)).next();
            part.len() >= MIN_LENGTH && next.is_some_and(|pattern| pattern.starts_with(part))
        };
        let (mut found, mut start) = (Vec::new(), 0);
        for (cut, _) in text.match_indices(ELLIPSIS) {
            let first = (start..cut).find(|&first| text.get(first..cut).is_some_and(begins_secret));
            found.extend(first.map(|first| first..cut));
            start = cut;
        }
        found
    }

    /// Emits `part` of `text`, masked. Returns where it stopped, which is later if a secret crosses the part's end.
    fn write(&self, text: &[u8], part: Range<usize>, emit: &mut dyn FnMut(&[u8])) -> usize {
        replace(text, part, self.find(text), emit)
    }

    /// The secrets in `text`, by their start. Sentinels are skipped, or a value such as `XXXX` would destroy them.
    pub fn find(&self, text: &[u8]) -> Vec<Range<usize>> {
        let (mut found, mut start) = (Vec::new(), 0);
        for end in memmem::find_iter(text, SENTINEL).chain([text.len()]) {
            let within = self.find_unordered(&text[start..end]);
            found.extend(within.into_iter().map(|range| start + range.start..start + range.end));
            start = end + SENTINEL.len();
        }
        found.sort_unstable_by_key(|range| range.start);
        found
    }

    fn find_unordered(&self, text: &[u8]) -> Vec<Range<usize>> {
        let mut found: Vec<Range<usize>> = Vec::new();
        if text.len() < MIN_LENGTH {
            return found;
        }
        // Matches arrive by their end. Merging those that overlap bounds their number.
        for next in self.secrets.iter().flat_map(|secrets| secrets.searcher().find_overlapping_iter(text)) {
            let mut range = next.range();
            while let Some(overlapped) = found.pop_if(|last| last.end > range.start) {
                range.start = range.start.min(overlapped.start);
            }
            found.push(range);
        }
        for token in self.tokens.read().iter() {
            found.extend(token.find_iter(text).map(|start| start..start + token.needle().len()));
        }
        found.extend(jwt::find(text));
        found
    }

    /// How many bytes on each side decide whether a byte is masked.
    fn context(&self) -> usize {
        let secrets = self.secrets.iter().map(|secrets| secrets.searcher().max_pattern_len());
        let tokens = self.tokens.read().iter().map(|token| token.needle().len()).max();
        secrets.chain(tokens).max().unwrap_or(0) + SENTINEL.len()
    }
}

/// As [`LogMask::write`], for `secrets` that are ordered by their start.
fn replace(text: &[u8], part: Range<usize>, secrets: Vec<Range<usize>>, emit: &mut dyn FnMut(&[u8])) -> usize {
    let mut position = part.start;
    for secret in secrets.into_iter().take_while(|secret| secret.start < part.end) {
        // Otherwise it overlaps the previous one, and continues its replacement.
        if secret.start >= position {
            emit(&text[position..secret.start]);
            emit(REPLACEMENT);
        }
        position = position.max(secret.end);
    }
    if position < part.end {
        emit(&text[position..part.end]);
    }
    position.max(part.end)
}

/// Masks one output stream. No pattern has a newline, so only the end of an unterminated line is withheld.
#[derive(Clone, Default)]
pub(crate) struct MaskFilter {
    /// Without one, the output passes unchanged.
    pub mask: Option<Arc<LogMask>>,
    /// The end of the current line, unmasked.
    window: Vec<u8>,
    /// Bytes at the start of `window` that were emitted already, and remain as context.
    emitted: usize,
}

impl fmt::Debug for MaskFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MaskFilter")
    }
}

impl MaskFilter {
    pub fn write(&mut self, bytes: &[u8], emit: &mut dyn FnMut(&[u8])) {
        let Some(mask) = &self.mask else { return emit(bytes) };
        // This is all the output of an activation that logs nothing.
        if self.window.is_empty() && bytes.strip_suffix(b"\n") == Some(SENTINEL.as_bytes()) {
            return emit(bytes);
        }
        let (lines, rest) = bytes.split_at(memrchr(b'\n', bytes).map_or(0, |end| end + 1));
        if self.window.is_empty() {
            mask.write(lines, 0..lines.len(), emit);
        } else if !lines.is_empty() {
            self.window.extend_from_slice(lines);
            self.flush(emit);
        }
        if !rest.is_empty() {
            self.window.extend_from_slice(rest);
            self.advance(emit);
        }
    }

    /// Emits what is withheld, because its line has ended.
    pub fn flush(&mut self, emit: &mut dyn FnMut(&[u8])) {
        if let Some(mask) = self.mask.as_ref().filter(|_| !self.window.is_empty()) {
            let window = std::mem::take(&mut self.window);
            mask.write(&window, std::mem::take(&mut self.emitted)..window.len(), emit);
        }
    }

    /// Emits the part of a long line that later output cannot turn into a secret.
    fn advance(&mut self, emit: &mut dyn FnMut(&[u8])) {
        let Some(mask) = &self.mask else { return };
        let context = mask.context();
        let end = self.window.len().saturating_sub(context).min(jwt::unfinished(&self.window).unwrap_or(usize::MAX));
        // Waiting for this much keeps the cost of small writes linear.
        if end < self.emitted + context {
            return;
        }
        let stopped = mask.write(&self.window, self.emitted..end, emit);
        self.window.drain(..stopped - context);
        self.emitted = context;
    }
}

#[cfg(test)]
mod tests;
