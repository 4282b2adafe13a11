//! Parses and formats the golden scripts.

mod format;
mod parse;

pub(crate) use format::{format_answer, format_record};
pub(crate) use parse::parse_command;
