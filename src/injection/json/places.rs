//! Whether a patch finds the places that it changes. One that does not would be a refusal, whatever the registered `failurePolicy` says.

use super::{Given, List, Map, Operation, Part, Patch, Raw, Text};

/// What a patch has to know of a value. Texts are not looked into.
pub trait Place {
    /// Whether it is written, null or not.
    fn is_there(&self) -> bool;

    /// The member or item that a step leads to, as far as it is read at all.
    fn part(&self, _step: &str) -> Option<&dyn Place> {
        None
    }

    /// How many items it has.
    fn length(&self) -> usize {
        0
    }
}

impl Patch {
    /// Follows each operation to its place in the object that the patch is for.
    ///
    /// # Errors
    /// The first path that leads nowhere.
    pub fn fits(&self, object: &dyn Place) -> Result<(), &str> {
        // Most operations have the place of the one before, or one in it.
        let mut before = ("", Some(object));
        for (number, (operation, path)) in self.paths().enumerate() {
            let slash = memchr::memrchr(b'/', path.as_bytes()).ok_or(path)?;
            let (parent, last) = (&path[..slash], &path[slash + 1..]);
            if parent != before.0 {
                let below =
                    |(at, place): (&str, Option<_>)| Some((parent.strip_prefix(at)?.strip_prefix('/')?, place?));
                let (steps, from) = below(before).unwrap_or((parent.trim_start_matches('/'), object));
                before = (parent, steps.split_terminator('/').try_fold(from, |place, step| place.part(step)));
            }
            let fits = |place: &dyn Place| match operation {
                Operation::Add => last.parse::<usize>().map_or(place.is_there(), |number| number <= place.length()),
                _ => place.part(last).is_some_and(Place::is_there),
            };
            let was_added = || {
                self.paths().take(number).any(|(earlier, added)| earlier == Operation::Add && parent.starts_with(added))
            };
            if !before.1.is_some_and(fits) && !was_added() {
                return Err(path);
            }
        }
        Ok(())
    }
}

impl Place for Text<'_> {
    fn is_there(&self) -> bool {
        !self.is_empty()
    }
}

impl Place for Given {
    fn is_there(&self) -> bool {
        self.0
    }
}

impl Place for Raw<'_> {
    fn is_there(&self) -> bool {
        !self.0.is_empty()
    }

    /// Whoever changes something in it has read it.
    fn part(&self, _: &str) -> Option<&dyn Place> {
        self.0.starts_with('{').then_some(self)
    }
}

impl Place for Map<'_> {
    fn is_there(&self) -> bool {
        !self.is_empty()
    }

    fn part(&self, step: &str) -> Option<&dyn Place> {
        self.get(&step.replace("~1", "/").replace("~0", "~")).map(|_| self as &dyn Place)
    }
}

impl<T: Place, const MOST: usize> Place for List<T, MOST> {
    fn is_there(&self) -> bool {
        !self.is_empty()
    }

    fn part(&self, step: &str) -> Option<&dyn Place> {
        self.get(step.parse::<usize>().ok()?).map(|item| item as &dyn Place)
    }

    fn length(&self) -> usize {
        self.len()
    }
}

impl<T: Place> Place for Part<'_, T> {
    fn is_there(&self) -> bool {
        self.text.is_there()
    }

    fn part(&self, step: &str) -> Option<&dyn Place> {
        (**self).part(step)
    }

    fn length(&self) -> usize {
        (**self).length()
    }
}

impl<T: Place> Place for Option<T> {
    fn is_there(&self) -> bool {
        self.is_some()
    }

    fn part(&self, step: &str) -> Option<&dyn Place> {
        self.as_ref()?.part(step)
    }
}

impl<T: Place> Place for Box<T> {
    fn is_there(&self) -> bool {
        (**self).is_there()
    }

    fn part(&self, step: &str) -> Option<&dyn Place> {
        (**self).part(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::injection::json::objects;

    objects! {
        /// Any object.
        Object {
            list: List<Object<'a>> = "list",
            map: Map<'a> = "map",
            raw: Raw<'a> = "raw",
        }
    }

    fn fits(operations: &[(Operation, &str)]) -> bool {
        let object: Object<'_> = serde_json::from_str(r#"{"list":[{},{"raw":{"a":1}}],"map":{"a/b":"c"}}"#).unwrap();
        let mut patch = Patch::default();
        for (operation, path) in operations {
            patch.push(*operation, &[path], &["{}"]);
        }
        patch.fits(&object).is_ok()
    }

    #[test]
    fn places_are_there_or_were_added() {
        use Operation::{Add, Remove, Replace};
        for good in [
            [(Add, "/raw"), (Add, "/raw/x"), (Replace, "/raw/x")],
            [(Add, "/list/-"), (Add, "/list/2"), (Remove, "/list/1")],
            [(Replace, "/list/1/raw/a"), (Remove, "/map/a~1b"), (Add, "/map/c")],
        ] {
            assert!(fits(&good), "{good:?}");
        }
        for bad in [
            (Add, "/raw/x"),
            (Add, "/list/3"),
            (Add, "/none/x"),
            (Remove, "/list/2"),
            (Replace, "/map/c"),
            (Remove, "/raw"),
        ] {
            assert!(!fits(&[bad]), "{bad:?}");
        }
    }
}
