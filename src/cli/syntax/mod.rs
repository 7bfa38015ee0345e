//! How commands are spelled and documented, independently of what they do.

pub mod argv;
pub mod description;
mod examples;
pub mod help;
pub mod mistakes;
pub mod spellings;
mod suggestions;
pub mod synonyms;
