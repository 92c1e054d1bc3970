//! A small program that `tests/image/arm64` links like the main program. It runs code that `image/layout.ld` moves to
//! another section, and unwinds a panic through that code.

/// The linker script moves this function, because its name contains `prost`.
#[inline(never)]
fn prost_panics() {
    panic!("expected panic");
}

fn main() {
    assert!(std::thread::spawn(prost_panics).join().is_err());
    println!("the panic was caught");
}
