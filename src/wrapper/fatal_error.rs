//! The errors that end the wrapper or the shim.

use std::fmt::Display;

use super::exit::Exit;
use super::log::warn;
use super::process::{child, find};

/// An error that ends the wrapper with one of its own exit codes.
pub struct FatalError {
    exit: Exit,
    message: String,
}

impl FatalError {
    pub fn new(exit: Exit, error: &dyn Display) -> Self {
        Self { exit, message: error.to_string() }
    }

    /// Logs the error and returns its exit code.
    pub fn report(self) -> Exit {
        warn(self.message);
        self.exit
    }
}

impl From<find::FindError> for FatalError {
    fn from(error: find::FindError) -> Self {
        let exit = match error {
            find::FindError::NotExecutable(_) => Exit::NotExecutable,
            find::FindError::NotFound(_) | find::FindError::DkronNotFound(_) => Exit::NotFound,
        };
        Self::new(exit, &error)
    }
}

impl From<child::StartError> for FatalError {
    fn from(error: child::StartError) -> Self {
        Self::new(error.exit(), &error)
    }
}
