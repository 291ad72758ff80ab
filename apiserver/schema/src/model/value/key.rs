//! The keys of maps: field names from the catalog, which compare as numbers, and any other text.

use std::borrow::{Borrow, Cow};
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use super::Str;

/// The name of a field of a built-in type, as its index in the sorted list of all such names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(u16);

// Defines `NAMES`, and the module `name` with a constant for each of them.
include!(concat!(env!("OUT_DIR"), "/names.rs"));

impl Name {
    fn find(text: &str) -> Option<Name> {
        NAMES.binary_search(&text).ok().map(|index| Name(index as u16))
    }

    #[inline]
    pub fn as_str(self) -> &'static str {
        NAMES[usize::from(self.0)]
    }
}

/// The key of a member. Keys compare and sort as their text does.
#[derive(Clone)]
pub struct Key(Repr);

#[derive(Clone)]
enum Repr {
    Name(Name),
    Text(Str),
}

impl Key {
    /// Returns the key of a field of a schema, which is a [`Name`] if the catalog has it.
    pub(crate) fn of_field(text: &str) -> Key {
        Name::find(text).map_or_else(|| text.into(), Key::from)
    }

    #[inline]
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Repr::Name(name) => name.as_str(),
            Repr::Text(text) => text,
        }
    }

    #[inline]
    pub(crate) fn matches(&self, other: &(impl AsKey + ?Sized)) -> bool {
        match (&self.0, other.name()) {
            (Repr::Name(name), Some(other)) => *name == other,
            _ => self.as_str() == other.text(),
        }
    }
}

/// What a member can be looked up by: a [`Name`], a [`Key`] or a string.
pub trait AsKey {
    fn text(&self) -> &str;

    #[inline]
    fn name(&self) -> Option<Name> {
        None
    }

    fn to_key(&self) -> Key {
        self.name().map_or_else(|| self.text().into(), Key::from)
    }
}

impl AsKey for Name {
    #[inline]
    fn text(&self) -> &str {
        self.as_str()
    }

    #[inline]
    fn name(&self) -> Option<Name> {
        Some(*self)
    }
}

impl AsKey for Key {
    #[inline]
    fn text(&self) -> &str {
        self
    }

    #[inline]
    fn name(&self) -> Option<Name> {
        if let Repr::Name(name) = self.0 { Some(name) } else { None }
    }
}

impl<T: AsKey + ?Sized> AsKey for &T {
    #[inline]
    fn text(&self) -> &str {
        T::text(self)
    }

    #[inline]
    fn name(&self) -> Option<Name> {
        T::name(self)
    }
}

macro_rules! string_keys {
    ($($string:ty),*) => {$(
        impl AsKey for $string {
            #[inline]
            fn text(&self) -> &str {
                self
            }
        }

        impl From<&$string> for Key {
            #[inline]
            fn from(text: &$string) -> Key {
                Key(Repr::Text(Str::new(text)))
            }
        }

        impl PartialEq<$string> for Key {
            fn eq(&self, other: &$string) -> bool {
                self.matches(other)
            }
        }
    )*};
}

string_keys!(str, String, Str, Cow<'_, str>);

impl PartialEq<&str> for Key {
    fn eq(&self, other: &&str) -> bool {
        self.matches(other)
    }
}

impl From<Name> for Key {
    #[inline]
    fn from(name: Name) -> Key {
        Key(Repr::Name(name))
    }
}

impl From<&Key> for Key {
    fn from(key: &Key) -> Key {
        key.clone()
    }
}

impl From<Str> for Key {
    #[inline]
    fn from(text: Str) -> Key {
        Key(Repr::Text(text))
    }
}

impl From<String> for Key {
    fn from(text: String) -> Key {
        Str::from(text).into()
    }
}

impl From<Cow<'_, str>> for Key {
    #[inline]
    fn from(text: Cow<'_, str>) -> Key {
        Str::from(text).into()
    }
}

impl From<Key> for String {
    fn from(key: Key) -> String {
        key.as_str().to_owned()
    }
}

impl Deref for Key {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl Borrow<str> for Key {
    fn borrow(&self) -> &str {
        self
    }
}

impl AsRef<str> for Key {
    fn as_ref(&self) -> &str {
        self
    }
}

impl PartialEq for Key {
    #[inline]
    fn eq(&self, other: &Key) -> bool {
        self.matches(other)
    }
}

impl PartialEq<Name> for Key {
    #[inline]
    fn eq(&self, other: &Name) -> bool {
        self.matches(other)
    }
}

impl Eq for Key {}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Key) -> Ordering {
        match (&self.0, &other.0) {
            (Repr::Name(a), Repr::Name(b)) => a.cmp(b),
            _ => {
                // Most keys differ in their first byte, which saves the call to `memcmp`.
                let a = self.as_bytes();
                let b = other.as_bytes();
                a.first().cmp(&b.first()).then_with(|| a.cmp(b))
            }
        }
    }
}

impl PartialOrd for Key {
    #[inline]
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

macro_rules! format_as_text {
    ($($format:ident for $key:ty),*) => {$(
        impl fmt::$format for $key {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::$format::fmt(self.as_str(), f)
            }
        }
    )*};
}

format_as_text!(Display for Key, Debug for Key, Display for Name, Debug for Name);
