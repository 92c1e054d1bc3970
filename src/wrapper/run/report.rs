//! The final log line, which reports how dkron exited.

use crate::wrapper::exit::Exit;
use crate::wrapper::log::info;

pub fn log_dkron_exit(exit: Exit, orphans_reaped: u64) {
    match exit {
        Exit::Signal(signal) => {
            info(format_args!("dkron was terminated by signal {signal}; orphans reaped: {orphans_reaped}"));
        }
        _ => info(format_args!("dkron exited with code {}; orphans reaped: {orphans_reaped}", exit.code())),
    }
}
