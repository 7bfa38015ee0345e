//! The pages of one attempt's log, and which of them the server has.

use crate::proto::v1alpha1::TaskLogWrite;

pub const PAGE_BYTES: usize = 4096;
/// The first page and the newest 15.
const MAX_PAGES: usize = 16;

#[derive(Default)]
struct Page {
    number: i64,
    offset: i64,
    text: String,
    is_stored: bool,
}

#[derive(Default)]
pub struct Pages(Vec<Page>);

impl Pages {
    /// Appends a line, or a part of one, that fits on a page.
    pub fn push(&mut self, line: &str) {
        let is_full = |page: &Page| page.text.len() + line.len() > PAGE_BYTES;
        if self.0.last().is_none_or(is_full) {
            self.0.push(self.next_page());
        }
        if let Some(page) = self.0.last_mut() {
            page.text.push_str(line);
            page.is_stored = false;
        }
        if self.0.len() > MAX_PAGES {
            self.0.remove(usize::from(self.0[0].number == 0));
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

    /// Records that the server has stored a page, unless that has grown since. Only the last page is still needed then.
    pub fn acknowledge(&mut self, write: &TaskLogWrite) {
        let last = self.0.last().map(|page| page.number);
        self.0.retain_mut(|page| {
            page.is_stored |= page.number == write.page && page.text.len() == write.text.len();
            !page.is_stored || Some(page.number) == last
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unsent(pages: &Pages) -> Vec<(i64, i64, usize)> {
        let writes = pages.writes(&TaskLogWrite::default());
        let place = |write: &TaskLogWrite| (write.page, write.offset, write.text.len());
        writes.iter().map(place).collect()
    }

    #[test]
    fn flood_keeps_the_first_page_and_the_newest_15() {
        let mut pages = Pages::default();
        (0..400).for_each(|_| pages.push(&"x".repeat(1000)));
        let kept = [0].into_iter().chain(85..100);
        let kept: Vec<_> = kept.map(|page| (page, page * 4000, 4000)).collect();
        assert_eq!(unsent(&pages), kept);
        pages.drop_text();
        assert_eq!(unsent(&pages), [(100, 400_000, 0)]);
    }

    #[test]
    fn page_that_grows_during_its_call_is_sent_again() {
        let mut pages = Pages::default();
        pages.push("one\n");
        let first = pages.writes(&TaskLogWrite::default()).remove(0);
        pages.push("two\n");
        pages.acknowledge(&first);
        assert_eq!(unsent(&pages), [(0, 0, 8)]);
        pages.acknowledge(&pages.writes(&TaskLogWrite::default())[0]);
        assert_eq!(unsent(&pages), []);
    }
}
