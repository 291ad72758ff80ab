//! Interns the names of custom kinds for the lifetime of the process.
//!
//! A descriptor's names are `&'static str`, so that built-in descriptors are constants and can be borrowed freely.
//! Interning means that a repeated name, even from a recreated CRD, takes no more memory. Large data (schemas, rules,
//! objects) is not in the descriptor and is freed with its CRD. See `docs/decisions/custom-resources.md`.

use std::collections::HashSet;
use std::hash::Hash;
use std::sync::{LazyLock, Mutex, PoisonError};

use kuorum_schema::Value;

static TEXTS: LazyLock<Mutex<HashSet<&'static str>>> = LazyLock::new(Mutex::default);
static LISTS: LazyLock<Mutex<HashSet<&'static [&'static str]>>> = LazyLock::new(Mutex::default);

/// Returns the interned copy of `name`.
pub fn intern(name: &str) -> &'static str {
    get_or_intern(&TEXTS, name, || Box::leak(name.into()))
}

/// Returns the interned copy of a list of names, skipping non-strings.
pub fn intern_list(names: &[Value]) -> &'static [&'static str] {
    let names: Vec<&'static str> = names.iter().filter_map(Value::as_str).map(intern).collect();
    get_or_intern(&LISTS, names.as_slice(), || Box::leak(names.clone().into()))
}

fn get_or_intern<T: Eq + Hash + ?Sized>(
    interned: &Mutex<HashSet<&'static T>>,
    value: &T,
    leak: impl FnOnce() -> &'static T,
) -> &'static T {
    // A panic cannot leave the set inconsistent.
    let mut interned = interned.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(existing) = interned.get(value) {
        return existing;
    }

    let leaked = leak();
    interned.insert(leaked);
    leaked
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn names_are_interned_once() {
        assert!(std::ptr::eq(intern("widgets.example.com"), intern(&format!("{}.example.com", "widgets"))));
        let list = || intern_list(json!(["wd", "wdg", 1]).as_array().unwrap());
        assert_eq!(list(), ["wd", "wdg"]);
        assert!(std::ptr::eq(list(), list()));
    }
}
