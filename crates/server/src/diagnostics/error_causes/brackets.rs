//! Parentheses and brackets. An aside that contains data is specific to one task and is dropped, unless it contains a
//! code.

#[derive(Default)]
pub struct BracketStack {
    open: Vec<Bracket>,
}

struct Bracket {
    close: char,
    start: usize,
    has_data: bool,
    /// Whether it contains something that must be kept.
    is_needed: bool,
    has_code: bool,
    is_statement: bool,
    is_behind_data: bool,
}

/// The maximum nesting depth expected in human-readable text.
const MAX_DEPTH: usize = 16;

fn closing_bracket(open: char) -> Option<char> {
    match open {
        '(' => Some(')'),
        '[' => Some(']'),
        '{' => Some('}'),
        '<' => Some('>'),
        '（' => Some('）'),
        '【' => Some('】'),
        _ => None,
    }
}

impl BracketStack {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Opens a group if the character is an opening bracket, and returns whether it did.
    pub fn open(&mut self, c: char, rest: &str, at: usize, text: &str, out: &mut String) -> bool {
        let Some(close) = closing_bracket(c) else {
            return false;
        };
        let is_sign = c == '<' && !rest.starts_with(|c: char| c.is_alphanumeric() || c == '*');
        // Python writes its errors as `('28000', 'Login failed')`.
        let is_sign = is_sign || (at == 0 && rest.starts_with(['"', '\'']));
        // `not in [0, 10)`: a group that is never closed would swallow the rest of the text.
        if is_sign || self.open.len() >= MAX_DEPTH || !rest.contains(close) {
            return false;
        }
        // Databases write a row's key as `(slug)=(red-shoes)`.
        let is_statement = text[..at].ends_with(")=")
            || rest.starts_with("SQL: ")
            || rest.starts_with("Connection: ")
            || rest.starts_with("in reply to ")
            || text[..at].ends_with("SQL ");
        self.open.push(Bracket {
            close,
            start: out.len(),
            has_data: false,
            is_needed: false,
            has_code: false,
            is_statement,
            is_behind_data: out.trim_end().ends_with('*'),
        });
        out.push(c);
        true
    }

    /// Closes the innermost group if the character is its closing bracket, and returns whether it did.
    pub fn close(&mut self, c: char, out: &mut String) -> bool {
        if self.open.last().is_none_or(|group| group.close != c) {
            return false;
        }
        self.pop_bracket(Some(c), out);
        true
    }

    /// Closes all groups that are still open.
    pub fn close_all(&mut self, out: &mut String) {
        while !self.open.is_empty() {
            self.pop_bracket(None, out);
        }
    }

    fn pop_bracket(&mut self, close: Option<char>, out: &mut String) {
        let Some(group) = self.open.pop() else {
            return;
        };
        let is_aside = (group.has_data || group.is_behind_data || out.len() == group.start + 1)
            && !group.is_needed;
        if is_aside || group.is_statement {
            super::truncate_bytes(out, group.start);
            let kept = out.trim_end_matches([' ', '=']).len();
            out.truncate(kept);
        } else {
            out.extend(close);
        }
        if let Some(outer) = self.open.last_mut() {
            outer.has_data |= group.has_data;
            outer.is_needed |= group.is_needed;
            outer.has_code |= group.has_code;
        }
    }

    pub fn mark_data(&mut self) {
        if let Some(group) = self.open.last_mut() {
            group.has_data = true;
        }
    }

    pub fn mark_required(&mut self) {
        if let Some(group) = self.open.last_mut() {
            group.is_needed = true;
        }
    }

    pub fn mark_code(&mut self) {
        if let Some(group) = self.open.last_mut() {
            group.has_code = true;
        }
    }

    pub fn has_code(&self) -> bool {
        self.open
            .last()
            .is_some_and(|group| group.has_code && group.close == ']')
    }
}
