//! How the commands print.

pub mod confirm;
pub mod diff;
pub mod output;
pub mod progress;
pub mod table;
pub mod text_wrap;
