//! What was understood, and who said it.

use std::fmt;

/// Who says something of dkron.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum By {
    /// An annotation, or the installation's default of it.
    Annotation,
    /// The words that run dkron.
    CommandLine,
    /// A variable of the container.
    Variable,
    /// A configuration file or a script, which cannot be seen here.
    File,
    /// The image, as far as dkron's own are known.
    Image,
    /// A volume.
    Volume,
    /// The number of replicas.
    Replicas,
    /// Another field of the manifest.
    Manifest,
    /// Nobody: a default holds.
    Nobody,
}

impl fmt::Display for By {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Annotation => "annotation",
            Self::CommandLine => "command line",
            Self::Variable => "variable",
            Self::File => "configuration file",
            Self::Image => "image",
            Self::Volume => "volume",
            Self::Replicas => "replicas",
            Self::Manifest => "manifest",
            Self::Nobody => "default",
        })
    }
}

/// Something that was said, or that nobody says; without a value where it cannot be known before dkron runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Said<T> {
    /// What.
    pub value: Option<T>,
    /// By whom.
    pub by: By,
}

impl<T> Said<T> {
    /// This was said.
    pub fn is(value: T, by: By) -> Self {
        Self { value: Some(value), by }
    }

    /// The same, in other words.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Said<U> {
        Said { value: self.value.map(change), by: self.by }
    }

    /// It is said there, and cannot be read here.
    pub fn unseen(by: By) -> Self {
        Self { value: None, by }
    }
}
