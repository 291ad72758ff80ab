//! Lists and names in the values of flags.

use std::str::FromStr;

/// Returns the items of a list without the white space around them. Empty ones, as after a last comma, are left out.
pub fn list_items(text: &str, delimiter: char) -> impl Iterator<Item = &str> {
    text.split(delimiter).map(str::trim).filter(|item| !item.is_empty())
}

/// The comma-separated value of one flag. It has at least one item, because a script's unset variable must not select
/// the flag's default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List<T>(Vec<T>);

impl<T> List<T> {
    pub fn parse(text: &str, parse_item: impl Fn(&str) -> Result<T, String>) -> Result<Self, String> {
        let items: Vec<T> = list_items(text, ',').map(parse_item).collect::<Result<_, _>>()?;
        if items.is_empty() {
            return Err("the list is empty".to_owned());
        }
        Ok(Self(items))
    }

    pub fn as_slice(&self) -> &[T] {
        &self.0
    }

    /// Returns the items of all occurrences of a flag.
    pub fn concat(lists: &[Self]) -> Vec<T>
    where
        T: Clone,
    {
        lists.iter().flat_map(Self::as_slice).cloned().collect()
    }
}

impl<T> From<List<T>> for Vec<T> {
    fn from(list: List<T>) -> Self {
        list.0
    }
}

impl<T: FromStr<Err = String>> FromStr for List<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, str::parse)
    }
}

/// Accepts a name that is compared exactly, such as a user's. What cannot be seen is rejected and not trimmed, because
/// the trimmed name may be somebody else's.
pub fn parse_name(text: &str) -> Result<String, String> {
    let is_invisible = |c: char| c.is_control() || matches!(c, '\u{200b}' | '\u{feff}');
    if text.is_empty() {
        Err("the name must not be empty".to_owned())
    } else if text.trim() != text || text.contains(is_invisible) {
        Err(format!("the name {text:?} has white space around it, or an invisible character"))
    } else {
        Ok(text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn white_space_and_empty_items_do_not_count() {
        for text in ["a,b c", " a, b c,", ",a,,\n  b c\r\n"] {
            assert_eq!(Vec::from(List::parse(text, parse_name).unwrap()), ["a", "b c"], "{text:?}");
        }
        for text in ["", ",", " \r"] {
            assert_eq!(List::parse(text, parse_name), Err("the list is empty".to_owned()));
        }
    }

    #[test]
    fn all_of_a_name_can_be_seen() {
        for name in ["jane", "Jürgen Müller", "system:node:a", "cn=a,dc=b"] {
            assert_eq!(parse_name(name).as_deref(), Ok(name));
        }
        for name in [" a", "a\r", "a\u{a0}", "\u{feff}a", "a\nb"] {
            assert!(parse_name(name).unwrap_err().contains(&format!("{name:?}")));
        }
    }
}
