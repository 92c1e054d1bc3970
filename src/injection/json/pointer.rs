//! RFC 6901 pointers.

use std::borrow::Cow;
use std::fmt;

/// A path into a document, held in its written form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Pointer(Cow<'static, str>);

impl Pointer {
    /// The document itself.
    pub fn root() -> Self {
        Self::default()
    }

    /// A pointer from its written form, such as `/spec/containers/0`, taken as it is.
    pub fn of(written: impl Into<Cow<'static, str>>) -> Self {
        Self(written.into())
    }

    /// A member's name as a step: `~` and `/` in it are escaped.
    pub fn step(name: &str) -> Cow<'_, str> {
        let (mut step, mut done) = (String::new(), 0);
        for at in memchr::memchr2_iter(b'~', b'/', name.as_bytes()) {
            step.reserve(name.len() - done + 1);
            step.extend([&name[done..at], if name[at..].starts_with('~') { "~0" } else { "~1" }]);
            done = at + 1;
        }
        if done == 0 { name.into() } else { (step + &name[done..]).into() }
    }

    /// This path and one member more.
    #[must_use]
    pub fn key(&self, name: &str) -> Self {
        Self([&self.0, "/", &Self::step(name)].concat().into())
    }

    /// This path and one list index more.
    #[must_use]
    pub fn index(&self, at: usize) -> Self {
        self.key(&at.to_string())
    }

    /// The written form.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The path as Kubernetes writes it in messages: `spec.containers[0].name`.
    pub fn for_people(&self) -> String {
        let mut text = String::new();
        for step in self.0.split('/').skip(1).map(|step| step.replace("~1", "/").replace("~0", "~")) {
            let index = step.bytes().all(|b| b.is_ascii_digit());
            let (before, after) = match (index || step.contains(['.', '/']), text.is_empty()) {
                (true, _) => ("[", "]"),
                (false, true) => ("", ""),
                (false, false) => (".", ""),
            };
            text.extend([before, &step, after]);
        }
        text
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_and_unescapes() {
        let pointer = Pointer::of("/metadata/annotations").key("dkron-ha.io/a~b");
        assert_eq!(pointer.as_str(), "/metadata/annotations/dkron-ha.io~1a~0b");
        assert_eq!(pointer.for_people(), "metadata.annotations[dkron-ha.io/a~b]");
    }

    #[test]
    fn people_read_indexes_in_brackets() {
        assert_eq!(Pointer::of("/spec/containers").index(2).key("env").for_people(), "spec.containers[2].env");
    }
}
