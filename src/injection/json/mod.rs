//! A JSON reader that parses in one pass into structs that borrow from the input, and a writer for JSON Patches.

mod check;
mod patch;
mod pointer;
mod read;
mod step_counter;

pub use check::Node;
pub use patch::{Operation, Patch, to_raw};
pub use pointer::Pointer;
pub(crate) use read::objects;
pub use read::{
    FromMembers, List, MAX_ITEMS, Presence, Raw, StringMap, Text, WithRaw, deserialize_object, type_mismatch,
};
pub use step_counter::{add_steps, step_count};
