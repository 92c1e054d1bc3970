//! The `objects!` macro and its field types, for structs that borrow from JSON text.
//!
//! These structs read JSON as Kubernetes does: null counts as absent, and the last of two members with the same name
//! wins. Structs that derive `Deserialize` do neither.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::Pointer;

/// The default limit on the length of a list. The largest real manifests have a few thousand items.
pub const MAX_ITEMS: usize = 128 * 1024;

/// Defines structs that are read from JSON objects. Each field is declared as `field: Type = "jsonName"`, and members
/// that are not declared are skipped.
///
/// Each struct has the lifetime `'a`, and a field `is_present` that is false if the object was absent or null.
macro_rules! objects {
    ($($(#[$attribute:meta])* $name:ident { $($field:ident: $type:ty = $member:literal,)* })*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, Default)]
        pub struct $name<'a> {
            pub(crate) is_present: bool,
            $(pub(crate) $field: $type,)*
        }

        impl<'a> $crate::injection::json::FromMembers<'a> for $name<'a> {
            fn begin_object(&mut self) {
                self.is_present = true;
            }

            fn read_member<M: serde::de::MapAccess<'a>>(
                &mut self,
                name: &$crate::injection::json::Text<'a>,
                members: &mut M,
            ) -> Result<(), M::Error> {
                match &**name {
                    $($member => self.$field = members.next_value()?,)*
                    _ => _ = members.next_value::<serde::de::IgnoredAny>()?,
                }
                Ok(())
            }
        }

        impl $crate::injection::json::Node for $name<'_> {
            fn is_present(&self) -> bool {
                self.is_present
            }

            fn child(&self, token: &str) -> Option<&dyn $crate::injection::json::Node> {
                match token {
                    $($member => Some(&self.$field),)*
                    _ => None,
                }
            }
        }

        impl<'a> serde::Deserialize<'a> for $name<'a> {
            fn deserialize<D: serde::Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
                $crate::injection::json::deserialize_object(deserializer)
            }
        }
    )*};
}
pub(crate) use objects;

/// A type that is filled from a JSON object, one member at a time.
pub trait FromMembers<'a>: Default {
    /// Called once before the members are read, even if the object is empty. Not called for null.
    fn begin_object(&mut self);

    /// Consumes the value of the member `name` from `members`.
    ///
    /// # Errors
    /// Fails if the value is not valid JSON or has the wrong type.
    fn read_member<M: MapAccess<'a>>(&mut self, name: &Text<'a>, members: &mut M) -> Result<(), M::Error>;
}

/// Deserializes a JSON object. Null gives `T::default()`.
///
/// # Errors
/// Fails if the input is not an object, or if a member cannot be read. In the second case the message starts with the
/// member's path.
pub fn deserialize_object<'a, T: FromMembers<'a>, D: Deserializer<'a>>(deserializer: D) -> Result<T, D::Error> {
    struct ObjectVisitor<T>(PhantomData<T>);

    impl<'a, T: FromMembers<'a>> Visitor<'a> for ObjectVisitor<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_unit<E>(self) -> Result<T, E> {
            Ok(T::default())
        }

        fn visit_map<M: MapAccess<'a>>(self, mut members: M) -> Result<T, M::Error> {
            let mut object = T::default();
            object.begin_object();
            while let Some(name) = members.next_key::<Text<'a>>()? {
                object
                    .read_member(&name, &mut members)
                    .map_err(|error| prepend_path(&Pointer::root().key(&name), &error))?;
            }
            Ok(object)
        }
    }

    deserializer.deserialize_any(ObjectVisitor(PhantomData))
}

/// Prefixes the message of `error` with `path`. Each enclosing object and list adds its own token, so the final message
/// looks like `/spec/containers/0: invalid type: …`.
fn prepend_path<E: Error>(path: &Pointer, error: &E) -> E {
    let message = error.to_string();
    let separator = if message.starts_with('/') { "" } else { ": " };
    E::custom(format_args!("{path}{separator}{message}"))
}

/// If `error` is about a value of the wrong type, returns the path of that value and the type that was expected.
pub fn type_mismatch(error: &serde_json::Error) -> Option<(Pointer, String)> {
    let message = error.to_string();
    let (path, cause) = message.split_once(": ").filter(|_| message.starts_with('/'))?;
    let (_, expected) = cause.strip_prefix("invalid type: ")?.rsplit_once("expected ")?;
    let expected = expected.split(" at line ").next().unwrap_or_default();
    Some((Pointer::new(path.to_owned()), expected.to_owned()))
}

/// A JSON string, borrowed from the input unless it contains escapes. Null gives an empty string.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Text<'a>(pub Cow<'a, str>);

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Text<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TextVisitor;

        impl<'de> Visitor<'de> for TextVisitor {
            type Value = Text<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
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

        deserializer.deserialize_any(TextVisitor)
    }
}

/// A JSON object whose values are strings, such as labels or annotations.
#[derive(Clone, Debug, Default)]
pub struct StringMap<'a>(Vec<(Text<'a>, Text<'a>)>);

impl StringMap<'_> {
    /// Returns the value of the last entry with this key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().rev().find(|(candidate, _)| **candidate == *key).map(|(_, value)| &**value)
    }

    /// Returns all entries in document order, including duplicates.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (&**key, &**value))
    }

    /// Whether the map is empty, null or absent. A patch must then add the map before it can add entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> FromMembers<'a> for StringMap<'a> {
    fn begin_object(&mut self) {
        self.0.reserve(16);
    }

    fn read_member<M: MapAccess<'a>>(&mut self, name: &Text<'a>, members: &mut M) -> Result<(), M::Error> {
        self.0.push((name.clone(), members.next_value()?));
        Ok(())
    }
}

impl<'a> Deserialize<'a> for StringMap<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize_object(deserializer)
    }
}

/// A JSON list of at most `MAX` items. Null gives an empty list.
#[derive(Clone, Debug)]
pub struct List<T, const MAX: usize = MAX_ITEMS>(Vec<T>);

impl<T, const MAX: usize> Default for List<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T, const MAX: usize> Deref for List<T, MAX> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for List<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ListVisitor<T, const MAX: usize>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for ListVisitor<T, MAX> {
            type Value = List<T, MAX>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list")
            }

            fn visit_unit<E>(self) -> Result<List<T, MAX>, E> {
                Ok(List::default())
            }

            fn visit_seq<S: SeqAccess<'de>>(self, mut sequence: S) -> Result<List<T, MAX>, S::Error> {
                let mut items = Vec::new();
                while let Some(item) = sequence
                    .next_element()
                    .map_err(|error| prepend_path(&Pointer::root().index(items.len()), &error))?
                {
                    if items.len() == MAX {
                        return Err(S::Error::custom(format_args!("more than {MAX} items")));
                    }
                    items.push(item);
                }
                Ok(List(items))
            }
        }

        deserializer.deserialize_any(ListVisitor::<T, MAX>(PhantomData))
    }
}

/// The unparsed JSON text of a value, or an empty string if the value is absent.
///
/// Used for values that a patch may replace, because their original text must be recorded in the annotation
/// `dkron-ha.io/status`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raw<'a>(pub &'a str);

impl<'a> Raw<'a> {
    pub const ABSENT: Self = Self("");

    /// Whether the document lacks this value. An explicit null is not absent.
    pub fn is_absent(self) -> bool {
        self.0.is_empty()
    }

    /// Whether the value is absent or null.
    pub fn is_null(self) -> bool {
        matches!(self.0, "" | "null")
    }

    /// Whether the value is absent, null, `""`, `{}` or `[]`. Kubernetes treats all of these as unset.
    pub fn is_unset(self) -> bool {
        matches!(self.0, "" | "null" | "\"\"" | "{}" | "[]")
    }

    /// Parses the value. Returns `T::default()` if the value is absent or has another type.
    pub fn parse_or_default<T: Deserialize<'a> + Default>(self) -> T {
        // Absent values skip the parser, because creating a parse error is expensive.
        if self.is_absent() { T::default() } else { serde_json::from_str(self.0).unwrap_or_default() }
    }

    /// Returns the value if it is a string that is not empty.
    pub fn non_empty_string(self) -> Option<Cow<'a, str>> {
        let unquoted = self.0.strip_prefix('"')?.strip_suffix('"')?;
        let text = if unquoted.contains('\\') { self.parse_or_default::<Text<'a>>().0 } else { unquoted.into() };
        Some(text).filter(|text| !text.is_empty())
    }
}

/// Writes the user's value unchanged. It is not parsed into a `Value`, because it can have any size.
impl serde::Serialize for Raw<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::from_str::<&RawValue>(self.0).map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

impl<'a> Deserialize<'a> for Raw<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        <&RawValue>::deserialize(deserializer).map(|raw| Self(raw.get()))
    }
}

/// A parsed value together with its JSON text, for values that a patch may replace or remove as a whole.
///
/// Never use this for a recursive type. Each `WithRaw` parses its text with a new parser, so `serde_json`'s nesting
/// limit would no longer bound the recursion.
#[derive(Clone, Debug, Default)]
pub struct WithRaw<'a, T> {
    pub raw: Raw<'a>,
    value: T,
}

impl<T> Deref for WithRaw<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<'a, T: Deserialize<'a>> Deserialize<'a> for WithRaw<'a, T> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Raw::deserialize(deserializer)?;
        let value = serde_json::from_str(raw.0).map_err(D::Error::custom)?;
        Ok(Self { raw, value })
    }
}

/// Records only whether a member has a value other than null. The value itself is skipped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Presence(pub bool);

impl<'de> Deserialize<'de> for Presence {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Option::<IgnoredAny>::deserialize(deserializer).map(|value| Self(value.is_some()))
    }
}
