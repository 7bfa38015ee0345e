//! Distinguishes a program's own files from those that users and tasks create.

use super::word_shapes::{self, Shape};

/// Directories for files that users or tasks create.
const TRANSIENT_DIRS: &str = " tmp temp uploads upload incoming inbox spool attachments scratch downloads users home cache \
     work jobs proc staging import data mnt media ";
/// Directories for installed programs.
const PROGRAM_DIRS: &str = " usr etc opt app lib bin sbin srv templates static ";
fn components(path: &str) -> impl Iterator<Item = &str> {
    path.split(['/', '\\']).filter(|part| !part.is_empty())
}

fn list_contains(list: &str, part: &str) -> bool {
    list.split(' ').any(|one| one == part)
}

/// The file name, if the path is one of a program's own files. The directory is dropped, because it varies between
/// releases and customers.
pub fn stable_file_name(path: &str) -> Option<&str> {
    let path = strip_line_numbers(path.split('?').next().unwrap_or(path));
    let name = components(path).last().unwrap_or("");
    if word_shapes::is_source(name) {
        return Some(name);
    }
    let is_rooted = path.starts_with(['/', '\\']) || path.get(1..3) == Some(":\\");
    let is_passing = is_rooted && components(path).any(|part| list_contains(TRANSIENT_DIRS, part));
    let has_id = components(path).any(|part| word_shapes::classify(part) == Shape::Data);
    let is_installed = path.starts_with('/')
        && components(path)
            .next()
            .is_some_and(|part| list_contains(PROGRAM_DIRS, part));
    let is_numbered = name.contains(|c: char| c.is_ascii_digit());
    let is_document = word_shapes::is_document(name);
    let is_made =
        is_passing || (is_document && is_numbered) || ((has_id || is_document) && !is_installed);
    (!is_made).then_some(name)
}

/// Removes the line and column from a path such as `src/import.rs:81:14`.
fn strip_line_numbers(mut path: &str) -> &str {
    while let Some((file, line)) = path.rsplit_once(':') {
        if !line.bytes().all(|byte| byte.is_ascii_digit()) {
            break;
        }
        path = file;
    }
    path
}
