//! A bearer token in a file, which may be rotated.

use std::path::Path;

use kuorum_platform::reloading::{Contents, ReadError, Reloading, WatchedFiles};
use kuorum_schema::text::to_utf8_bytes;

/// The last token that the file has had. A file that is missing at the start fails only the calls until it appears.
#[derive(Clone, Debug)]
pub struct TokenFile(Reloading<Result<String, ReadError>>);

impl TokenFile {
    pub fn load(path: &Path) -> Result<Self, ReadError> {
        let token = Reloading::load(WatchedFiles::new("token", [path]), |contents, current| match current {
            None => Ok(parse(contents)),
            Some(_) => parse(contents).map(Ok),
        });
        token.map(TokenFile)
    }

    pub fn current(&self) -> Result<String, ReadError> {
        Result::clone(&self.0.current())
    }
}

fn parse(contents: &Contents) -> Result<String, ReadError> {
    Ok(String::from_utf8_lossy(&to_utf8_bytes(contents.single()?)).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use kuorum_test_support::wait::until_true;

    use super::*;

    #[tokio::test]
    async fn a_token_is_used_once_its_file_appears() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let token = TokenFile::load(&path).unwrap();
        assert!(token.current().unwrap_err().to_string().contains("No such file"));

        std::fs::write(&path, "secret\n").unwrap();
        until_true("the token", async || token.current().as_deref() == Ok("secret")).await;
    }
}
