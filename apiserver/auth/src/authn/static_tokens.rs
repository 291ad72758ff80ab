//! Static bearer tokens of `--token-auth-file`: CSV records of token, user, uid and optionally groups.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kuorum_schema::request::user::User;
use kuorum_schema::text::{self, EncodingError};

use super::Authenticated;
use super::csv::{self, CsvError, Record};

/// An unreadable or invalid token file.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    #[error("cannot read --token-auth-file {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("--token-auth-file {}: {reason}", path.display())]
    Invalid { path: PathBuf, reason: TokenParseError },
}

/// An error in the content of a token file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenParseError {
    #[error(transparent)]
    Text(#[from] EncodingError),
    #[error(transparent)]
    Csv(#[from] CsvError),
    #[error("line {line} has {columns} columns, at least 3 (token, user, uid) are needed")]
    Columns { line: usize, columns: usize },
}

/// Maps static tokens to users.
#[derive(Default)]
pub struct StaticTokens(HashMap<Box<str>, Arc<Authenticated>>);

impl StaticTokens {
    pub fn load(path: &Path) -> Result<Self, TokenFileError> {
        let bytes =
            std::fs::read(path).map_err(|source| TokenFileError::Unreadable { path: path.to_owned(), source })?;
        let tokens = text::decode(&bytes)
            .map_err(TokenParseError::from)
            .and_then(|text| Self::parse(&text));
        tokens.map_err(|reason| TokenFileError::Invalid { path: path.to_owned(), reason })
    }

    pub fn parse(text: &str) -> Result<Self, TokenParseError> {
        let mut tokens = HashMap::new();
        for Record { line, columns } in csv::parse(text)? {
            let [token, name, uid, rest @ ..] = columns.as_slice() else {
                return Err(TokenParseError::Columns { line, columns: columns.len() });
            };
            if token.is_empty() {
                tracing::warn!(line, "skipping token file record with an empty token");
                continue;
            }

            if rest.len() > 1 {
                tracing::warn!(
                    line,
                    "token file columns after the fourth are ignored; put the groups in double quotes"
                );
            }

            let groups = rest.first().map(|groups| groups.split(',').map(str::to_owned).collect());
            let user = User {
                name: name.clone(),
                uid: uid.clone(),
                groups: groups.unwrap_or_default(),
                ..User::default()
            };
            let user = Arc::new(Authenticated::new(user.authenticated()));
            if tokens.insert(token.as_str().into(), user).is_some() {
                tracing::warn!(line, "duplicate token in the token file; using the later record");
            }
        }
        Ok(StaticTokens(tokens))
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

    fn user(tokens: &StaticTokens, token: &str) -> Option<(String, Vec<String>)> {
        let user = &tokens.get(token)?.user;
        let groups = user
            .groups
            .iter()
            .filter(|group| *group != kuorum_schema::request::user::AUTHENTICATED)
            .cloned();
        Some((user.name.clone(), groups.collect()))
    }

    #[test]
    fn records_are_parsed_into_users() {
        let tokens = StaticTokens::parse(
            "t1,ann,u1,\"dev,ops\"\nt2, bob ,u2,\"dev, ops\",more\n\nt3,cat,u3\n,eve,u4\nt4,old,u5\nt4,new,u6\n",
        )
        .unwrap();

        let expected =
            |name: &str, groups: &[&str]| Some((name.to_owned(), groups.iter().map(|g| (*g).to_owned()).collect()));
        assert_eq!(user(&tokens, "t1"), expected("ann", &["dev", "ops"]));
        assert_eq!(user(&tokens, "t2"), expected(" bob ", &["dev", " ops"]));
        assert_eq!(user(&tokens, "t3"), expected("cat", &[]));
        assert_eq!(user(&tokens, "t4"), expected("new", &[]));
        assert_eq!(user(&tokens, ""), None);
    }

    #[test]
    fn invalid_files_are_rejected_with_the_line_number() {
        for (text, reason) in [
            ("a,b\n", "line 1 has 2 columns, at least 3 (token, user, uid) are needed"),
            ("a,b,c\n# people\n", "line 2 has 1 columns, at least 3 (token, user, uid) are needed"),
            ("a,b,c, \"d\"", "line 1: bare \" in an unquoted field; the opening quote must directly follow the comma"),
            ("a,b,c,\"d\n", "line 1: extraneous or missing quote in a quoted field"),
        ] {
            assert_eq!(StaticTokens::parse(text).err().unwrap().to_string(), reason, "{text:?}");
        }
        assert!(StaticTokens::parse("\n").unwrap().is_empty());
    }

    #[test]
    fn utf8_bom_and_utf16_files_are_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens.csv");
        let text = "\u{feff}t1,ann,u1,\"dev,ops\"\r\n";
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(&path, bytes).unwrap();
            assert!(StaticTokens::load(&path).unwrap().get("t1").is_some());
        }

        std::fs::write(&path, b"t1,ann,u1\nt2,ren\xe9,u2\n").unwrap();
        let reason = StaticTokens::load(&path).err().unwrap().to_string();
        assert!(
            reason.ends_with("line 2 is not UTF-8 (invalid trailing UTF-8 octet); save the file as UTF-8"),
            "{reason}"
        );
    }
}
