//! Scans a text once, word by word, and outputs the parts that don't vary between tasks.

use super::brackets::BracketStack;
use super::error_codes::{self, WordContext};
use super::lexicon::{
    self, CODE, COMMON, ERROR_LEVEL, FAILURE, SERVICE_WIDE, UNIT, VAGUE, WordRoles,
};
use super::quotes::{self, QuotedKind};
use super::{WILDCARD, proper_names, word_shapes};

/// The maximum number of clauses that are scanned for a reason.
const MAX_CLAUSES: usize = 4;
/// A clause with at least this many uncommon words counts as giving a reason.
const MIN_REASON_WORDS: usize = 2;

pub struct Masker<'a> {
    pub(super) text: &'a str,
    pub(super) at: usize,
    /// The scope of the failure, derived from all words of the text.
    pub(super) reach: WordRoles,
    pub(super) out: String,
    pub(super) groups: BracketStack,
    /// The end offsets of quoted passages that are being scanned as ordinary text.
    quotes: Vec<usize>,
    /// The previous word; the next two fields are its end offset and its roles.
    before: &'a str,
    before_end: usize,
    pub(super) before_roles: WordRoles,
    pub(super) clause: Clause,
    clauses: usize,
}

/// The state of the clause that is being scanned.
#[derive(Default)]
pub(super) struct Clause {
    pub(super) start: usize,
    /// Whether it reports a failure but has not given a reason yet.
    is_vague: bool,
    /// The number of uncommon words.
    reasons: usize,
    /// The start of the current run of words that aren't in the lexicon, which may be the beginning of a file name.
    pub(super) unknown: Option<usize>,
    pub(super) words: usize,
    /// Whether it contains something that must be kept: a code, a host or a word that indicates failure.
    pub(super) is_needed: bool,
}

impl<'a> Masker<'a> {
    pub fn new(reach: WordRoles) -> Self {
        Self {
            text: "",
            at: 0,
            reach,
            out: String::new(),
            groups: BracketStack::default(),
            quotes: Vec::new(),
            before: "",
            before_end: 0,
            before_roles: 0,
            clause: Clause::default(),
            clauses: 0,
        }
    }

    /// Scans a line. Returns whether the reason for the failure is now known.
    pub fn scan_line(&mut self, line: &'a str) -> bool {
        self.text = line.trim();
        self.at = 0;
        self.quotes.clear();
        self.reset_context();
        self.write_space();
        while let Some(c) = self.text[self.at..].chars().next() {
            if self.quotes.last() == Some(&self.at) {
                self.quotes.pop();
                self.at += c.len_utf8();
            } else if c.is_whitespace() {
                self.write_space();
                self.at += c.len_utf8();
            } else if quotes::is_quote(c) {
                self.scan_quoted(c);
            } else if c.is_alphanumeric() || c == WILDCARD || self.starts_word(c) {
                self.scan_word();
            } else if self.scan_punctuation(c) {
                return true;
            }
        }
        self.groups.close_all(&mut self.out);
        self.end_clause()
    }

    /// Whether a punctuation character is part of the following word: `/tmp/a`, `-17`, `+44…`, `@default/mail`
    fn starts_word(&self, c: char) -> bool {
        let rest = &self.text[self.at..];
        let next = rest[c.len_utf8()..].chars().next().unwrap_or(' ');
        let is_first =
            self.at == 0 || self.text[..self.at].ends_with(|c: char| !c.is_alphanumeric());
        match c {
            '.' => {
                is_first
                    && (next.is_alphanumeric() || rest.starts_with("./") || rest.starts_with("../"))
            }
            '/' | '\\' | '_' | '@' => {
                is_first && (next.is_alphanumeric() || "._/\\".contains(next)) && next != ' '
            }
            '-' | '+' | '$' | '€' | '#' | '~' => is_first && next.is_ascii_digit(),
            _ => false,
        }
    }

    /// Scans a punctuation character. Returns whether it ends a clause that gives a reason.
    fn scan_punctuation(&mut self, c: char) -> bool {
        let before = self.at;
        self.at += c.len_utf8();
        let rest = &self.text[self.at..];
        if self.groups.open(c, rest, before, self.text, &mut self.out) {
            self.clause.words += 1;
            return false;
        }
        let is_unit = "€$£¥%".contains(c) && self.out.trim_end().ends_with(WILDCARD);
        if is_unit {
            self.out.truncate(self.out.trim_end().len());
        }
        if is_unit || self.groups.close(c, &mut self.out) {
            return false;
        }
        let is_free = self.groups.is_empty() && self.quotes.is_empty();
        if ":：".contains(c) && rest.starts_with(' ') || c == '：' {
            self.scan_colon();
            return false;
        }
        let is_end = match c {
            '.' | '!' | '?' => {
                rest.trim_start().starts_with(char::is_uppercase) && rest.starts_with(' ')
            }
            '。' | '！' => true,
            _ => false,
        };
        if is_end && is_free {
            if self.end_clause() {
                return true;
            }
            self.out.push(c);
            self.clause.start = self.out.len();
            return false;
        }
        if !(c == '=' && self.out.is_empty()) {
            self.out.push(c);
        }
        false
    }

    /// Scans a colon. The text before it identifies what failed, and the reason follows.
    fn scan_colon(&mut self) {
        if !self.out.is_empty() {
            self.out.push(':');
        }
        if self.groups.is_empty() {
            self.clause.start = self.out.len();
            self.clause.words = 0;
            self.clause.is_needed = false;
        }
        if self.clause.is_vague {
            self.clause.is_vague = false;
            self.clause.reasons = 0;
        }
    }

    fn end_clause(&mut self) -> bool {
        let clause = std::mem::take(&mut self.clause);
        self.clause.start = self.out.len();
        self.clauses += usize::from(clause.words > 0);
        let is_told = !clause.is_vague && clause.reasons >= MIN_REASON_WORDS;
        is_told || self.clauses >= MAX_CLAUSES
    }

    /// Forgets the previous word, so that it doesn't affect how the following text is classified.
    fn reset_context(&mut self) {
        self.before = "";
        self.before_roles = 0;
        self.before_end = self.at;
    }

    pub(super) fn write_space(&mut self) {
        if !self.out.is_empty() && !self.out.ends_with(' ') {
            self.out.push(' ');
        }
    }

    /// The text between the previous word and the current position.
    pub(super) fn gap(&self) -> &'a str {
        &self.text[self.before_end.min(self.at)..self.at]
    }

    fn scan_quoted(&mut self, open: char) {
        let rest = &self.text[self.at..];
        let Some((length, end)) = quotes::find_end(rest) else {
            self.at += open.len_utf8();
            return;
        };
        let text = &rest[open.len_utf8()..length];
        // The items of a list are all of the same kind.
        let is_listed = text.split_whitespace().nth(2).is_none()
            && self.gap().trim_end() == ","
            && self.out.trim_end_matches([' ', ',']).ends_with(WILDCARD);
        let judged = match is_listed {
            true => QuotedKind::Data,
            false => quotes::classify(text.trim(), self.before, self.gap(), &rest[end..]),
        };
        match judged {
            QuotedKind::Words => {
                self.quotes.push(self.at + length);
                self.at += open.len_utf8();
                self.reset_context();
                return;
            }
            QuotedKind::Data => self.write_wildcard(),
            QuotedKind::Name => {
                if self.gap().ends_with('[') {
                    self.groups.mark_required();
                }
                self.write_word(text.trim());
                self.clause.reasons += 1;
                self.clause.words += 1;
            }
        }
        self.at += end;
        self.reset_context();
    }

    fn scan_word(&mut self) {
        let rest = &self.text[self.at..];
        let length = word_shapes::word_end(rest);
        let start = self.out.len();
        let word = &rest[..length];
        let after = &rest[length..];
        let roles = lexicon::roles_of_last_segment(word);
        if self.skip_filler(word, roles, after) {
            return;
        }
        self.at += length;
        let gap = &self.text[self.before_end.min(self.at - length)..self.at - length];
        if let Some(rest) =
            proper_names::find_name(word, self.before, self.before_roles, gap, after)
        {
            self.at += rest;
            self.write_wildcard();
        } else {
            let around = WordContext {
                before: self.before_roles,
                word_before: self.before,
                gap,
                rest: after,
                is_among_codes: self.groups.has_code(),
            };
            match error_codes::is_code(word, &around) {
                true => self.write_code(word, around.before),
                false => self.write_word(word),
            }
        }
        self.clause.words += usize::from(self.groups.is_empty() && !self.out.ends_with(WILDCARD));
        self.score_word(word, roles);
        if self.groups.is_empty() {
            self.clause.unknown = match roles == 0 && !self.out.ends_with(WILDCARD) {
                true => self.clause.unknown.or(Some(start)),
                false => None,
            };
        }
        self.before = word;
        self.before_roles = roles;
        self.before_end = self.at;
    }

    /// Skips a word that adds no information in its context.
    fn skip_filler(&mut self, word: &str, roles: WordRoles, after: &str) -> bool {
        let is_level =
            roles & ERROR_LEVEL != 0 && after.starts_with(": ") && self.clause.words == 0;
        // If a service is unreachable, reads and writes fail alike, so the HTTP method is irrelevant.
        let is_verb = self.reach & SERVICE_WIDE != 0
            && matches!(
                word,
                "GET" | "POST" | "PUT" | "DELETE" | "PATCH" | "Get" | "Post" | "Put" | "Delete"
            );
        // Likewise, a service that rejects one operation rejects them all.
        let is_verb =
            is_verb || (self.reach & SERVICE_WIDE != 0 && after.starts_with(" operation"));
        // `EUR 17.20`, `20 ms`
        let is_money = word.len() == 3
            && word_shapes::is_all_caps(word)
            && after.trim_start().starts_with(|c: char| c.is_ascii_digit());
        let is_amount = roles & UNIT != 0
            && self.gap().trim().is_empty()
            && (is_money || self.out.trim_end().ends_with(WILDCARD));
        let is_level = is_level && !after[2..].starts_with(|c: char| c.is_ascii_digit());
        if !is_level && !is_verb && !is_amount {
            return false;
        }
        if is_amount && !is_money {
            self.out.truncate(self.out.trim_end().len());
        }
        self.at += word.len() + if is_level { 2 } else { 0 };
        self.before_end = self.at;
        true
    }

    fn write_code(&mut self, code: &str, before: WordRoles) {
        // `550-5.1.1` is the first line of a multi-line SMTP reply.
        self.out.push_str(&code.replacen("-5.", " 5.", 1));
        self.groups.mark_required();
        self.groups.mark_code();
        self.clause.is_needed = true;
        // A status or an exit code alone is not a reason.
        self.clause.reasons += if before & CODE != 0 || code.len() <= 3 {
            0
        } else {
            MIN_REASON_WORDS
        };
    }

    /// Updates the state of the clause and of the enclosing brackets for a word.
    fn score_word(&mut self, word: &str, roles: WordRoles) {
        if roles & VAGUE != 0 {
            self.clause.is_vague = true;
            self.clause.reasons = 0;
        } else if roles & COMMON == 0 && !self.out.ends_with(WILDCARD) {
            self.clause.reasons += 1;
        }
        let is_class = word.ends_with("Error") || word.ends_with("Exception");
        if roles & (FAILURE | VAGUE) != 0 || is_class {
            self.clause.is_needed = true;
            self.groups.mark_required();
        }
    }

    pub(super) fn mark_required(&mut self) {
        self.clause.is_needed = true;
    }

    /// Returns the masked text.
    pub fn finish(mut self) -> String {
        self.groups.close_all(&mut self.out);
        let kept = self
            .out
            .trim_end_matches([' ', ':', ',', ';', '-', '=', '(', '.', '<']);
        // Drop a trailing duration, which is irrelevant to the cause.
        let lasted = kept
            .rsplit_once(" after *")
            .filter(|(_, rest)| !rest.trim().contains(' '));
        let kept = lasted.map_or(kept, |(before, _)| before).len();
        self.out.truncate(kept);
        self.out
    }
}
