//! Spawns background threads. Every instantiation of the generic `Builder::spawn` adds a few kilobytes to the binary,
//! so callers pass a boxed closure to one non-generic function.

use std::io;
use std::thread::Builder;

/// The stack size of each background thread. It leaves room for the C library's DNS resolver, which keeps responses on
/// the stack. The extra room costs nothing, because untouched stack pages use no memory.
const STACK_SIZE: usize = 256 * 1024;

pub fn spawn_detached(name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    Builder::new().name(name.to_owned()).stack_size(STACK_SIZE).spawn(work).map(drop)
}
