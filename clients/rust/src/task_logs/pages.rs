//! The pages of one attempt's log, and which of them the server has.

use crate::proto::TaskLogWrite;

pub const PAGE_BYTES: usize = 4096;
/// The number of pages that are kept besides the first.
const NEWEST_PAGES: i64 = 15;

#[derive(Debug, Default)]
struct Page {
    number: i64,
    offset: i64,
    text: String,
    is_stored: bool,
}

#[derive(Debug, Default)]
pub struct Pages(Vec<Page>);

impl Pages {
    /// Appends a line, or a part of one, that fits on a page.
    pub fn push(&mut self, line: &str) {
        let is_full = |page: &Page| page.text.len() + line.len() > PAGE_BYTES;
        if self.0.last().is_none_or(is_full) {
            let next = self.next_page();
            self.0
                .retain(|page| page.number == 0 || page.number > next.number - NEWEST_PAGES);
            self.0.push(next);
        }
        if let Some(page) = self.0.last_mut() {
            page.text.push_str(line);
            page.is_stored = false;
        }
    }

    fn next_page(&self) -> Page {
        self.0.last().map_or_else(Page::default, |last| Page {
            number: last.number + 1,
            offset: last.offset + last.text.len() as i64,
            ..Page::default()
        })
    }

    /// Replaces the text with an empty page, whose offset shows readers the gap.
    pub fn drop_text(&mut self) {
        self.0 = vec![self.next_page()];
    }

    fn unsent(&self) -> impl Iterator<Item = &Page> {
        self.0.iter().filter(|page| !page.is_stored)
    }

    pub fn has_unsent(&self) -> bool {
        self.unsent().next().is_some()
    }

    pub fn unsent_bytes(&self) -> usize {
        self.unsent().map(|page| page.text.len()).sum()
    }

    pub fn writes(&self, attempt: &TaskLogWrite) -> Vec<TaskLogWrite> {
        let write = |page: &Page| TaskLogWrite {
            text: page.text.clone(),
            page: page.number,
            offset: page.offset,
            ..attempt.clone()
        };
        self.unsent().map(write).collect()
    }

    /// Records that the server has stored a page, unless that has grown since.
    pub fn acknowledge(&mut self, write: &TaskLogWrite) {
        for page in &mut self.0 {
            page.is_stored |= page.number == write.page && page.text.len() == write.text.len();
        }
    }
}
