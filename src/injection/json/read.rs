//! What a struct of borrowed members is made of. Null is an absent value, and of two members with one name the last counts: so Kubernetes
//! reads them, and serde's own structs do not.

use super::Pointer;
use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

/// The most items of a list. The largest manifests that people write have some thousand.
pub const MAX_ITEMS: usize = 128 * 1024;

/// Structs of the members that are asked for, `field: Type = "member"`; all others are passed over.
macro_rules! objects {
    ($($(#[$about:meta])* $name:ident { $($field:ident: $type:ty = $member:literal,)* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Debug, Default)]
        pub struct $name<'a> {
            pub(crate) is_there: bool,
            $(pub(crate) $field: $type,)*
        }

        impl<'a> $crate::injection::json::Members<'a> for $name<'a> {
            fn found(&mut self) {
                self.is_there = true;
            }

            fn read<M: serde::de::MapAccess<'a>>(
                &mut self,
                name: &$crate::injection::json::Name<'a>,
                members: &mut M,
            ) -> Result<(), M::Error> {
                match &**name {
                    $($member => self.$field = members.next_value()?,)*
                    _ => _ = members.next_value::<serde::de::IgnoredAny>()?,
                }
                Ok(())
            }
        }

        impl $crate::injection::json::Place for $name<'_> {
            fn is_there(&self) -> bool {
                self.is_there
            }

            fn part(&self, step: &str) -> Option<&dyn $crate::injection::json::Place> {
                match step {
                    $($member => Some(&self.$field),)*
                    _ => None,
                }
            }
        }

        impl<'a> serde::Deserialize<'a> for $name<'a> {
            fn deserialize<D: serde::Deserializer<'a>>(json: D) -> Result<Self, D::Error> {
                $crate::injection::json::object(json)
            }
        }
    )*};
}
pub(crate) use objects;

/// Something that is read member by member.
pub trait Members<'a>: Default {
    /// It is there, even if it has no members.
    fn found(&mut self);

    /// Reads the value of the member that is next.
    ///
    /// # Errors
    /// What the text says is no JSON, or of another kind.
    fn read<M: MapAccess<'a>>(&mut self, name: &Name<'a>, members: &mut M) -> Result<(), M::Error>;
}

/// The name of a member.
pub type Name<'a> = Text<'a>;

/// Reads an object, or null.
///
/// # Errors
/// As [`Members::read`], behind the path of the place.
pub fn object<'a, T: Members<'a>, D: Deserializer<'a>>(json: D) -> Result<T, D::Error> {
    struct Object<T>(PhantomData<T>);

    impl<'a, T: Members<'a>> Visitor<'a> for Object<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_unit<E>(self) -> Result<T, E> {
            Ok(T::default())
        }

        fn visit_map<M: MapAccess<'a>>(self, mut members: M) -> Result<T, M::Error> {
            let mut object = T::default();
            object.found();
            while let Some(name) = members.next_key::<Name<'a>>()? {
                object.read(&name, &mut members).map_err(|error| within(&Pointer::root().key(&name), &error))?;
            }
            Ok(object)
        }
    }

    json.deserialize_any(Object(PhantomData))
}

/// An error of a part, behind the path that leads to it.
fn within<E: Error>(step: &Pointer, error: &E) -> E {
    let error = error.to_string();
    let between = if error.starts_with('/') { "" } else { ": " };
    E::custom(format_args!("{step}{between}{error}"))
}

/// Where a value is of another kind than it was to be, and what was expected there.
pub fn misfit(error: &serde_json::Error) -> Option<(Pointer, String)> {
    let error = error.to_string();
    let (path, why) = error.split_once(": ").filter(|_| error.starts_with('/'))?;
    let (_, expected) = why.strip_prefix("invalid type: ")?.rsplit_once("expected ")?;
    Some((Pointer::of(path.to_owned()), expected.split(" at line ").next().unwrap_or_default().to_owned()))
}

/// A text; null is an empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Text<'a>(pub Cow<'a, str>);

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Text<'a> {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        struct Letters;

        impl<'de> Visitor<'de> for Letters {
            type Value = Text<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a text in quotes")
            }

            fn visit_unit<E>(self) -> Result<Text<'de>, E> {
                Ok(Text::default())
            }

            fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Text<'de>, E> {
                Ok(Text(Cow::Borrowed(text)))
            }

            fn visit_str<E>(self, text: &str) -> Result<Text<'de>, E> {
                Ok(Text(Cow::Owned(text.to_owned())))
            }
        }

        json.deserialize_any(Letters)
    }
}

/// Texts by name, as labels and annotations are.
#[derive(Clone, Debug, Default)]
pub struct Map<'a>(Vec<(Name<'a>, Text<'a>)>);

impl Map<'_> {
    /// The text of that name.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().rev().find(|(key, _)| **key == *name).map(|(_, text)| &**text)
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, text)| (&**name, &**text))
    }

    /// Whether nothing is there, so that a map of its own has to be added.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> Members<'a> for Map<'a> {
    fn found(&mut self) {
        self.0.reserve(16);
    }

    fn read<M: MapAccess<'a>>(&mut self, name: &Name<'a>, members: &mut M) -> Result<(), M::Error> {
        self.0.push((name.clone(), members.next_value()?));
        Ok(())
    }
}

impl<'a> Deserialize<'a> for Map<'a> {
    fn deserialize<D: Deserializer<'a>>(json: D) -> Result<Self, D::Error> {
        object(json)
    }
}

/// Items in order; null has none.
#[derive(Clone, Debug)]
pub struct List<T, const MOST: usize = MAX_ITEMS>(Vec<T>);

impl<T, const MOST: usize> Default for List<T, MOST> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T, const MOST: usize> Deref for List<T, MOST> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<'de, T: Deserialize<'de>, const MOST: usize> Deserialize<'de> for List<T, MOST> {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        struct Items<T, const MOST: usize>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>, const MOST: usize> Visitor<'de> for Items<T, MOST> {
            type Value = List<T, MOST>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list")
            }

            fn visit_unit<E>(self) -> Result<List<T, MOST>, E> {
                Ok(List::default())
            }

            fn visit_seq<S: SeqAccess<'de>>(self, mut list: S) -> Result<List<T, MOST>, S::Error> {
                let mut items = Vec::new();
                while let Some(item) =
                    list.next_element().map_err(|error| within(&Pointer::root().index(items.len()), &error))?
                {
                    if items.len() == MOST {
                        return Err(S::Error::custom(format_args!("more than {MOST} items")));
                    }
                    items.push(item);
                }
                Ok(List(items))
            }
        }

        json.deserialize_any(Items::<T, MOST>(PhantomData))
    }
}

/// A value in its author's words, for what a patch replaces: the old text is kept. Empty where there is none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raw<'a>(pub &'a str);

impl<'a> Raw<'a> {
    /// Absent or null.
    pub fn is_null(self) -> bool {
        matches!(self.0, "" | "null")
    }

    /// Absent, null, `""`, `{}` or `[]`: what Kubernetes takes for "not set".
    pub fn is_empty(self) -> bool {
        matches!(self.0, "" | "null" | "\"\"" | "{}" | "[]")
    }

    /// What it says; the default where it is of another kind.
    pub fn read<T: Deserialize<'a> + Default>(self) -> T {
        // An error costs more than all the rest.
        if self.0.is_empty() { T::default() } else { serde_json::from_str(self.0).unwrap_or_default() }
    }

    /// What it says, unless it says nothing.
    pub fn text(self) -> Option<Cow<'a, str>> {
        let text = self.0.strip_prefix('"')?.strip_suffix('"')?;
        let text = if text.contains('\\') { self.read::<Text<'a>>().0 } else { text.into() };
        Some(text).filter(|text| !text.is_empty())
    }
}

impl<'a> Deserialize<'a> for Raw<'a> {
    fn deserialize<D: Deserializer<'a>>(json: D) -> Result<Self, D::Error> {
        <&RawValue>::deserialize(json).map(|raw| Self(raw.get()))
    }
}

/// A part that may be changed as a whole, with its text. It is read anew, and so is its depth: never for a type that holds itself.
#[derive(Clone, Debug, Default)]
pub struct Part<'a, T> {
    /// The author's words.
    pub text: Raw<'a>,
    value: T,
}

impl<T> Deref for Part<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<'a, T: Deserialize<'a>> Deserialize<'a> for Part<'a, T> {
    fn deserialize<D: Deserializer<'a>>(json: D) -> Result<Self, D::Error> {
        let text = Raw::deserialize(json)?;
        let value = serde_json::from_str(text.0).map_err(D::Error::custom)?;
        Ok(Self { text, value })
    }
}

/// Whether something stands there, whatever it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Given(pub bool);

impl<'de> Deserialize<'de> for Given {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        Option::<IgnoredAny>::deserialize(json).map(|value| Self(value.is_some()))
    }
}
