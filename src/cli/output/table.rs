//! Human-readable tables that fit the terminal's width.

use std::fmt::Write;

use unicode_truncate::{Alignment, UnicodeTruncateStr};
use unicode_width::UnicodeWidthStr;

use super::text_format::{INDENT, format_pairs, join_blocks};

/// The minimum width to which a column is truncated.
const MIN_COLUMN_WIDTH: usize = 6;

/// The first row of a table.
pub fn header_row(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// A count for a column that is removed if all its counts are 0.
pub fn optional_count(count: i64) -> String {
    if count == 0 {
        String::new()
    } else {
        count.to_string()
    }
}

/// Removes the columns with these titles if no row has a value in them. All rows must have the same length.
pub fn remove_empty_columns(rows: &mut [Vec<String>], titles: &[&str]) {
    for at in (0..rows.first().map_or(0, Vec::len)).rev() {
        let is_empty = rows[1..].iter().all(|row| row[at].is_empty());
        if is_empty && titles.contains(&rows[0][at].as_str()) {
            rows.iter_mut().for_each(|row| _ = row.remove(at));
        }
    }
}

/// The terminal's width and height. `None` if stdout is not a terminal.
pub fn terminal_dimensions() -> Option<(usize, usize)> {
    let size = terminal_size::terminal_size_of(std::io::stdout());
    size.map(|(width, height)| (width.0.into(), height.0.into()))
}

fn terminal_width() -> usize {
    terminal_dimensions().map_or(usize::MAX, |(width, _)| width)
}

/// Word-wraps a text to the terminal's width. The first line is indented by `indent`, and the others further.
pub fn format_paragraph(indent: &str, text: &str) -> String {
    wrap_text(indent, text, terminal_width())
}

fn wrap_text(indent: &str, text: &str, most: usize) -> String {
    let mut lines = indent.to_owned();
    let mut width = indent.len();
    for (at, word) in text.split(' ').enumerate() {
        let length = word.width();
        if at > 0 && width + 1 + length > most {
            _ = write!(lines, "\n{indent}{INDENT}");
            width = indent.len() + INDENT.len();
        } else if at > 0 {
            lines.push(' ');
            width += 1;
        }
        lines.push_str(word);
        width += length;
    }
    lines.push('\n');
    lines
}

/// Aligns rows in columns; the first row is the header. On a terminal, the widest columns are truncated to make the
/// table fit; if that is not enough, each row becomes a block of lines. The last cell of a shorter row is a remark that
/// spans the remaining columns.
pub fn format_table(rows: &[Vec<String>]) -> String {
    fit_table(rows, terminal_width())
}

fn fit_table(rows: &[Vec<String>], most: usize) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let aligned = rows
            .iter()
            .filter(|row| row.len() == columns || column + 1 < row.len());
        let cells = aligned.filter_map(|row| row.get(column));
        cells.map(|cell| cell.width()).max().unwrap_or(0)
    };
    let mut widths: Vec<usize> = (0..columns).map(width).collect();
    if !shrink_columns(&mut widths, most) {
        return format_as_blocks(rows);
    }
    let mut text = String::new();
    for row in rows {
        let mut left = most;
        let cells = row
            .iter()
            .zip(&widths)
            .enumerate()
            .map(|(at, (cell, width))| {
                let is_remark = row.len() < columns && at + 1 == row.len();
                let width = if is_remark { left } else { *width };
                left = left.saturating_sub(width).saturating_sub(INDENT.len());
                let cell = truncate_cell(cell, width);
                match is_remark {
                    true => cell,
                    false => cell.unicode_pad(width, Alignment::Left, false).into_owned(),
                }
            });
        let cells: Vec<String> = cells.collect();
        _ = writeln!(text, "{}", cells.join(INDENT).trim_end());
    }
    text
}

/// Narrows the widest columns until the table fits, and returns false if that is impossible. The first column
/// identifies the row, and is never truncated.
fn shrink_columns(widths: &mut [usize], most: usize) -> bool {
    let gaps = INDENT.len() * widths.len().saturating_sub(1);
    let mut excess = (widths.iter().sum::<usize>() + gaps).saturating_sub(most);
    while excess > 0 {
        match widths.iter_mut().skip(1).max() {
            Some(widest) if *widest > MIN_COLUMN_WIDTH => *widest -= 1,
            _ => return false,
        }
        excess -= 1;
    }
    true
}

/// Each row as a block of lines: `title: cell`.
fn format_as_blocks(rows: &[Vec<String>]) -> String {
    let Some((titles, rows)) = rows.split_first() else {
        return String::new();
    };
    join_blocks(rows.iter().map(|row| {
        if row.len() < titles.len() {
            return format!("{}\n", row.join(INDENT));
        }
        let pairs = titles.iter().zip(row.iter().cloned());
        format_pairs(&pairs.collect::<Vec<_>>())
    }))
}

fn truncate_cell(cell: &str, width: usize) -> String {
    if cell.width() <= width {
        return cell.to_owned();
    }
    let (kept, _) = cell.unicode_truncate(width.saturating_sub(1));
    format!("{kept}…")
}

#[cfg(test)]
mod tests {
    use super::{fit_table, header_row, wrap_text};

    #[test]
    fn columns_are_aligned_and_the_widest_give_way() {
        let rows = [
            header_row(&["id", "state", "why"]),
            header_row(&["0123456789", "submitted", "a long story, and no end to it"]),
        ];
        let whole = "\
id          state      why
0123456789  submitted  a long story, and no end to it
";
        assert_eq!(fit_table(&rows, usize::MAX), whole);
        let narrow = "\
id          state      why
0123456789  submitted  a long st…
";
        assert_eq!(fit_table(&rows, 33), narrow);
        let blocks = "\
id:    0123456789
state: submitted
why:   a long story, and no end to it
";
        assert_eq!(fit_table(&rows, 20), blocks);
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let rows = [
            header_row(&["queue", "why"]),
            header_row(&["メール", "接続できません"]),
        ];
        assert_eq!(fit_table(&rows, 16), "queue   why\nメール  接続で…\n");
    }

    #[test]
    fn a_remark_takes_the_other_columns() {
        let rows = [
            header_row(&["start", "done", "failed"]),
            header_row(&["02:39", "7", "0"]),
            header_row(&["02:40", "mark: shop 2.4.1"]),
        ];
        let whole = "\
start  done  failed
02:39  7     0
02:40  mark: shop 2.4.1
";
        assert_eq!(fit_table(&rows, usize::MAX), whole);
        let cut = fit_table(&rows, 20);
        assert!(cut.ends_with("\n02:40  mark: shop 2…\n"), "{cut}");
        let blocks = "start:  02:39\ndone:   7\nfailed: 0\n\n02:40  mark: shop 2.4.1\n";
        assert_eq!(fit_table(&rows, 5), blocks);
    }

    #[test]
    fn long_texts_break_between_words() {
        assert_eq!(wrap_text("", "a b", usize::MAX), "a b\n");
        assert_eq!(
            wrap_text("  ", "a story without end", 12),
            "  a story\n    without\n    end\n"
        );
    }
}
