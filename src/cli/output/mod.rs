//! Formatting and printing of results.

pub mod command_result;
pub mod name_hints;
pub mod print;
pub mod status_counts;
pub mod stored_bytes;
pub mod table;
pub mod terminal;
pub mod text_format;
pub mod time_format;
