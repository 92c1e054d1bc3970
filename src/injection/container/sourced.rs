//! A setting together with where it came from, which `inject --explain` shows and some decisions depend on.

use std::fmt;

/// Where the value of a setting comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A `dkron-ha.io/` annotation, or the installation's default for that annotation.
    Annotation,
    /// The container's `command` or `args`.
    CommandLine,
    /// The container's `env`.
    Environment,
    /// A configuration file or a script, which the webhook cannot read.
    ConfigFile,
    /// The known layout of an official dkron image.
    Image,
    /// The volume that holds dkron's data directory.
    Volume,
    /// The StatefulSet's `spec.replicas`.
    Replicas,
    /// Any other field of the manifest.
    Manifest,
    /// The setting is not configured, so its default applies.
    Default,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Annotation => "annotation",
            Self::CommandLine => "command line",
            Self::Environment => "environment variable",
            Self::ConfigFile => "configuration file",
            Self::Image => "image",
            Self::Volume => "volume",
            Self::Replicas => "replicas",
            Self::Manifest => "manifest",
            Self::Default => "default",
        })
    }
}

/// A setting and its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sourced<T> {
    /// `None` if the manifest does not show the value, so that it is only known when dkron runs.
    pub value: Option<T>,
    pub source: Source,
}

impl<T> Sourced<T> {
    pub fn known(value: T, source: Source) -> Self {
        Self { value: Some(value), source }
    }

    /// A setting that comes from `source`, but whose value the webhook cannot see.
    pub fn unknown(source: Source) -> Self {
        Self { value: None, source }
    }

    /// Whether the setting has a source other than the default. Its value may still be unknown.
    pub fn is_configured(&self) -> bool {
        self.source != Source::Default
    }

    /// Converts the value and keeps the source.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Sourced<U> {
        Sourced { value: self.value.map(convert), source: self.source }
    }
}
