//! Writes a word to the output, keeping the parts that are names and replacing the others with `*`.

use super::lexicon::{self, OUT_OF_RESOURCE, SERVICE_WIDE, UNIT, WEBHOOK};
use super::masker::Masker;
use super::word_shapes::{self, Shape};
use super::{WILDCARD, paths};

impl Masker<'_> {
    pub(super) fn write_word(&mut self, word: &str) {
        if let Some((_, page)) = word.split_once("://") {
            self.write_url(page);
        } else if word_shapes::is_email(word) {
            self.write_wildcard();
        } else if word_shapes::is_ip_address(word) {
            self.write_ip_address(word);
        } else if is_path(word) {
            self.write_path(word);
        } else if is_day_or_month(word)
            || word_shapes::is_number(word)
            || word_shapes::is_reference(word)
            || word_shapes::is_hex_id(word)
            || word_shapes::is_prefixed_id(word)
        {
            self.write_wildcard();
        } else {
            let is_host = is_host(word);
            if is_host && self.reach & WEBHOOK != 0 {
                self.write_wildcard();
                return;
            }
            if is_host {
                self.mark_required();
            }
            self.write_route(word);
        }
    }

    /// `10.4.2.9:6379`: keeps the port, which identifies the service, unless it is an ephemeral one.
    fn write_ip_address(&mut self, word: &str) {
        self.write_wildcard();
        let port = word.rsplit_once(':').map_or("", |(_, port)| port);
        if word.matches(':').count() == 1 && port.parse().is_ok_and(|port: u16| port < 32_768) {
            self.mark_required();
            self.out.push(':');
            self.out.push_str(port);
        }
    }

    /// Reduces a URL to its host, which identifies the service that failed.
    fn write_url(&mut self, page: &str) {
        let host = page.split(['/', '?', '#']).next().unwrap_or(page);
        let host = host.rsplit('@').next().unwrap_or(host);
        if word_shapes::is_ip_address(host) {
            self.write_ip_address(host);
        } else if self.reach & WEBHOOK != 0 {
            self.write_wildcard();
        } else {
            self.mark_required();
            self.write_compound(host);
        }
    }

    /// `orders/17/lines`
    fn write_route(&mut self, path: &str) {
        for (at, part) in path.split('/').enumerate() {
            self.out.push_str(if at > 0 { "/" } else { "" });
            let is_data = part.contains('%')
                || word_shapes::is_document(part)
                || word_shapes::is_prefixed_id(part)
                || word_shapes::is_hex_id(part);
            match is_data {
                true => self.write_wildcard(),
                false => self.write_compound(part),
            }
        }
    }

    fn write_path(&mut self, word: &str) {
        let is_page = word.starts_with('/') && !word_shapes::has_extension(word);
        let is_any =
            self.reach & OUT_OF_RESOURCE != 0 || (self.reach & SERVICE_WIDE != 0 && is_page);
        match paths::stable_file_name(word).filter(|_| !is_any) {
            Some(name) => self.write_compound(name),
            None if word_shapes::is_document(word) && !word.starts_with('/') => {
                self.write_document()
            }
            None => self.write_wildcard(),
        }
    }

    /// Writes a name with several segments: `mailer-x7k2q-9f`, `db4.shop.example`, `shop.Cart`.
    fn write_compound(&mut self, word: &str) {
        let mut last = ' ';
        for part in word.split_inclusive(|c: char| !c.is_alphanumeric() && c != WILDCARD) {
            let name = part.trim_end_matches(|c: char| !c.is_alphanumeric() && c != WILDCARD);
            // A pool's members are numbered or lettered: `cache-a.example`, `gpu-b12`.
            let is_member = last == '-' && name.len() == 1;
            match word_shapes::classify(name) {
                Shape::Data => self.write_wildcard(),
                Shape::Name if is_member => self.write_wildcard(),
                Shape::Name => self.out.push_str(name),
                Shape::After(letters) if letters <= 2 && last == '-' => self.write_wildcard(),
                // `room A4`
                Shape::After(1) if name.starts_with(char::is_uppercase) => self.write_wildcard(),
                Shape::After(letters) => {
                    self.out.push_str(&name[..letters]);
                    self.out.push(WILDCARD);
                    self.groups.mark_data();
                }
            }
            last = part.chars().next_back().unwrap_or(last);
            self.out.push_str(&part[name.len()..]);
        }
    }

    /// Masks the name of a user's file, which may start several words earlier.
    pub(super) fn write_document(&mut self) {
        let is_first = !self.clause.is_needed && self.clause.words <= 5 && self.groups.is_empty();
        let unknown = self.clause.unknown.take();
        let start = if is_first {
            Some(self.clause.start)
        } else {
            unknown
        };
        if let Some(start) = start {
            super::truncate_bytes(&mut self.out, start);
            self.write_space();
        }
        self.write_wildcard();
    }

    /// Writes the placeholder for a variable part. A list of such parts gets a single placeholder.
    pub(super) fn write_wildcard(&mut self) {
        self.groups.mark_data();
        let kept = self
            .out
            .trim_end_matches([' ', ',', ';', '/', '-', ':', '+', '~', '#', '.', '–']);
        match kept.ends_with(WILDCARD) && kept.len() >= self.clause.start {
            true => self.out.truncate(kept.len()),
            false => self.out.push(WILDCARD),
        }
    }
}

/// `Wed` or `Dec`, but not `mon`.
fn is_day_or_month(word: &str) -> bool {
    word.len() >= 3
        && word.starts_with(|c: char| c.is_ascii_uppercase())
        && word.contains(char::is_lowercase)
        && lexicon::roles_of(word) & UNIT != 0
}

fn is_path(word: &str) -> bool {
    let is_rooted = word.starts_with(['/', '\\', '@']) || word.get(1..3) == Some(":\\");
    let has_folder = word.contains(['/', '\\']);
    (is_rooted && has_folder)
        || (word_shapes::has_extension(word) && (has_folder || word_shapes::is_document(word)))
}

pub fn is_host(word: &str) -> bool {
    let labels = word.split(':').next().unwrap_or(word);
    labels.matches('.').count() >= 1
        && !labels.ends_with('.')
        && labels
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-".contains(&byte))
}
