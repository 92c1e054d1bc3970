//! Catches signals, classifies them by their origin, and passes them to the main loop.

use std::io;
use std::thread;

use nix::sys::signal::SigSet;
use rustix::process::{Pid, Signal, getpid};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use signal_hook::low_level::siginfo::{Cause, Origin};

/// The signals for which no handler is installed. SIGKILL and SIGSTOP cannot be caught. The others report a fault in
/// the wrapper, which would repeat forever if a handler returned.
const UNHANDLED_SIGNALS: [Signal; 6] =
    [Signal::KILL, Signal::STOP, Signal::ILL, Signal::BUS, Signal::FPE, Signal::SEGV];

/// The signals that a terminal sends to its whole foreground process group, which includes dkron.
const TERMINAL_SIGNALS: [Signal; 6] =
    [Signal::INT, Signal::QUIT, Signal::TSTP, Signal::TTIN, Signal::TTOU, Signal::WINCH];

/// The terminal signals that suspend a process until a shell resumes its group.
const SUSPEND_SIGNALS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// A signal that the main loop has to handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaughtSignal {
    /// SIGCHLD: a child process has exited, stopped or continued.
    Child,
    /// A signal that is meant for dkron, but was only sent to the wrapper.
    ForDkron(Signal),
    /// A signal that the terminal sent to the whole process group, so dkron has already received it.
    FromTerminal(Signal),
}

/// Installs the signal handlers, and spawns a thread that calls `on_signal` for each signal. This must be called before
/// any other thread is spawned.
///
/// Handlers do not survive `exec`, so a child process starts with the default action for every signal.
pub fn listen(on_signal: impl Fn(CaughtSignal) + Send + 'static) -> io::Result<()> {
    // Block all signals until every handler is ready. `signal_hook` installs a handler shortly before it can pass
    // signals on, so a signal that arrived in between would be lost.
    SigSet::all().thread_set_mask()?;
    // Real-time signals (32 and up) are not caught: there is no safe API to forward them, and dkron does not use them.
    let handled = (1..32).filter_map(Signal::from_named_raw).filter(|signal| !UNHANDLED_SIGNALS.contains(signal));
    let mut signals = SignalsInfo::<WithOrigin>::new(handled.map(Signal::as_raw))?;
    // Unblock all signals instead of restoring the mask that the wrapper inherited. Threads and child processes inherit
    // the mask in turn, so if the wrapper's parent had blocked SIGTERM, it would never reach the wrapper or dkron.
    SigSet::empty().thread_set_mask()?;

    let own_pid = getpid();
    thread::Builder::new().name("signals".into()).spawn(move || {
        for origin in signals.forever() {
            if let Some(caught) = classify(&origin, own_pid) {
                on_signal(caught);
            }
        }
    })?;
    Ok(())
}

/// Determines from a signal's origin how the main loop should handle it. Returns `None` for a signal that only concerns
/// the wrapper itself.
fn classify(origin: &Origin, own_pid: Pid) -> Option<CaughtSignal> {
    let signal = Signal::from_named_raw(origin.signal)?;
    if signal == Signal::CHILD {
        return Some(CaughtSignal::Child);
    }
    match origin.cause {
        // Ignore a signal that the wrapper caused itself, such as SIGPIPE by writing to a closed pipe, or SIGABRT by
        // aborting.
        Cause::Sent(_) if origin.process.is_some_and(|sender| sender.pid == own_pid.as_raw_pid()) => None,
        Cause::Kernel if TERMINAL_SIGNALS.contains(&signal) => Some(CaughtSignal::FromTerminal(signal)),
        // Forward a signal from another process, and SIGHUP from the kernel. The kernel sends SIGHUP only to the
        // session leader, so dkron has not received it.
        Cause::Sent(_) | Cause::Kernel => Some(CaughtSignal::ForDkron(signal)),
        // Ignore a signal whose cause `signal_hook` has no name for, such as a trap, a forbidden system call or a
        // timer.
        _ => None,
    }
}

/// Suspends the wrapper if `signal` suspends its process group, so that an interactive shell sees the job stop.
pub fn suspend_with_group(signal: Signal) {
    if SUSPEND_SIGNALS.contains(&signal) {
        // The wrapper suspends itself with SIGSTOP. That has no effect on PID 1, which is harmless, because the parent
        // of PID 1 is not a shell that waits for the job to stop.
        let _ = rustix::process::kill_process(getpid(), Signal::STOP);
    }
}

/// Returns the name of a signal, such as `SIGTERM`.
pub fn name(signal: Signal) -> &'static str {
    signal_hook::low_level::signal_name(signal.as_raw()).unwrap_or("a signal")
}
