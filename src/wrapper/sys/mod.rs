//! Small helpers on top of the operating system: socket deadlines, random values and threads.

pub mod deadline;
pub mod random;
pub mod threads;
