//! Static bearer tokens of `--token-auth-file`: CSV records of token, user, uid and optionally groups.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kuorum_request::user::User;
use kuorum_schema::text::{self, NotText};

use super::Authenticated;
use super::csv::{self, CsvError, Record};

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    #[error("cannot read --token-auth-file {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("--token-auth-file {}: {why}", path.display())]
    Invalid { path: PathBuf, why: BadTokens },
}

/// What is wrong with its content.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadTokens {
    #[error(transparent)]
    Text(#[from] NotText),
    #[error(transparent)]
    Csv(#[from] CsvError),
    #[error("line {line} has {columns} columns, at least 3 (token, user, uid) are needed")]
    Columns { line: usize, columns: usize },
}

/// Token to user.
#[derive(Default)]
pub struct Tokens(HashMap<Box<str>, Arc<Authenticated>>);

impl Tokens {
    pub fn load(path: &Path) -> Result<Self, TokenFileError> {
        let bytes =
            std::fs::read(path).map_err(|source| TokenFileError::Unreadable { path: path.to_owned(), source })?;
        let tokens = text::decode(&bytes).map_err(BadTokens::from).and_then(|text| Self::parse(&text));
        tokens.map_err(|why| TokenFileError::Invalid { path: path.to_owned(), why })
    }

    pub fn parse(text: &str) -> Result<Self, BadTokens> {
        let mut tokens = HashMap::new();
        for Record { line, columns } in csv::read(text)? {
            let [token, name, uid, rest @ ..] = columns.as_slice() else {
                return Err(BadTokens::Columns { line, columns: columns.len() });
            };
            if token.is_empty() {
                tracing::warn!(line, "the token file has a record without a token; it is skipped");
                continue;
            }
            let groups = rest.first().map(|groups| groups.split(',').map(str::to_owned).collect());
            let user =
                User { name: name.clone(), uid: uid.clone(), groups: groups.unwrap_or_default(), ..User::default() };
            let user = Arc::new(Authenticated::new(user.authenticated()));
            if tokens.insert(token.as_str().into(), user).is_some() {
                tracing::warn!(line, "the token file has a token twice; the later record counts");
            }
        }
        Ok(Tokens(tokens))
    }

    pub fn get(&self, token: &str) -> Option<&Arc<Authenticated>> {
        self.0.get(token)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(tokens: &Tokens, token: &str) -> Option<(String, Vec<String>)> {
        let user = &tokens.get(token)?.user;
        let groups = user.groups.iter().filter(|group| *group != kuorum_request::user::AUTHENTICATED).cloned();
        Some((user.name.clone(), groups.collect()))
    }

    #[test]
    fn records_are_users() {
        let tokens = Tokens::parse(
            "t1,ann,u1,\"dev,ops\"\nt2, bob ,u2,\"dev, ops\",more\n\nt3,cat,u3\n,eve,u4\nt4,old,u5\nt4,new,u6\n",
        )
        .unwrap();
        let of =
            |name: &str, groups: &[&str]| Some((name.to_owned(), groups.iter().map(|g| (*g).to_owned()).collect()));
        assert_eq!(user(&tokens, "t1"), of("ann", &["dev", "ops"]));
        assert_eq!(user(&tokens, "t2"), of(" bob ", &["dev", " ops"]));
        assert_eq!(user(&tokens, "t3"), of("cat", &[]));
        assert_eq!(user(&tokens, "t4"), of("new", &[]));
        assert_eq!(user(&tokens, ""), None);
    }

    #[test]
    fn bad_files_are_refused_with_their_line() {
        for (text, why) in [
            ("a,b\n", "line 1 has 2 columns, at least 3 (token, user, uid) are needed"),
            ("a,b,c\n# people\n", "line 2 has 1 columns, at least 3 (token, user, uid) are needed"),
            (
                "a,b,c, \"d\"",
                "line 1: bare \" in a column that does not begin with one; quotes begin right behind the comma",
            ),
            ("a,b,c,\"d\n", "line 1: a column in quotes goes on behind them, or does not end"),
        ] {
            assert_eq!(Tokens::parse(text).err().unwrap().to_string(), why, "{text:?}");
        }
        assert!(Tokens::parse("\n").unwrap().is_empty());
    }

    #[test]
    fn files_are_read_as_spreadsheets_and_shells_save_them() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens.csv");
        let text = "\u{feff}t1,ann,u1,\"dev,ops\"\r\n";
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(&path, bytes).unwrap();
            assert!(Tokens::load(&path).unwrap().get("t1").is_some());
        }
        std::fs::write(&path, b"t1,ann,u1\nt2,ren\xe9,u2\n").unwrap();
        let why = Tokens::load(&path).err().unwrap().to_string();
        assert!(why.ends_with("line 2 is not UTF-8 (invalid trailing UTF-8 octet); save the file as UTF-8"), "{why}");
    }
}
