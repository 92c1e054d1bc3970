//! The queue through which all other threads deliver events to the main loop.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use crate::wrapper::agent;
use crate::wrapper::polling::InputSender;
use crate::wrapper::process::incoming_signals::CaughtSignal;
use crate::wrapper::process::shim::WaitingShim;
use crate::wrapper::server::Input;

#[derive(Debug)]
pub enum Event {
    Signal(CaughtSignal),
    /// The command has executed the shim.
    Shim(WaitingShim),
    /// An input for a server's state machine.
    ServerInput(Input),
    /// An input for an agent's state machine.
    AgentInput(agent::Input),
}

#[derive(Debug)]
pub struct EventQueue {
    sender: Sender<Event>,
    receiver: Receiver<Event>,
}

impl EventQueue {
    pub fn new() -> Self {
        let (sender, receiver) = channel();
        Self { sender, receiver }
    }

    pub fn sender(&self) -> Sender<Event> {
        self.sender.clone()
    }

    /// Returns a callback that queues an input for a server's state machine.
    pub fn input_sender(&self) -> InputSender {
        let sender = self.sender.clone();
        // Ignore a failure to queue the input, which only happens while the wrapper is exiting.
        Arc::new(move |input| drop(sender.send(Event::ServerInput(input))))
    }

    /// Waits for the next event. Returns `None` after `timeout`.
    pub fn next(&self, timeout: Duration) -> Option<Event> {
        // Any error of `recv_timeout` is a timeout. The channel never disconnects, because the queue holds a sender
        // itself.
        self.receiver.recv_timeout(timeout).ok()
    }
}
