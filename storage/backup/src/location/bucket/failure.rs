//! What a bucket has answered. `object_store` gives that only as text, with the request's duration and the whole XML
//! document, in which a server may repeat the session token.

use std::fmt;

use crate::error::Error;

/// The codes that mean bad credentials although the status is 400.
const CREDENTIAL_CODES: [&str; 3] = ["ExpiredToken", "InvalidToken", "TokenRefreshRequired"];
const MESSAGE_CHARS_MAX: usize = 300;

#[derive(Debug)]
pub struct Failure {
    /// The HTTP status, if the server has responded with one that means an error.
    status: Option<u16>,
    code: String,
    message: String,
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(start)?;
    let (inner, _) = rest.split_once(end)?;
    Some(inner)
}

fn plain(xml: &str) -> String {
    let entities = [
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];

    let text = entities
        .iter()
        .fold(xml.trim().to_owned(), |text, (entity, character)| text.replace(entity, character));
    text.chars()
        .take(MESSAGE_CHARS_MAX)
        .map(|character| if character.is_control() { ' ' } else { character })
        .collect()
}

impl Failure {
    pub fn parse(text: &str) -> Self {
        let cause = text.split_once(" - ").map_or(text, |(_, cause)| cause);
        let (status, phrase) = between(cause, "status code: ", ":")
            .and_then(|line| line.split_once(' '))
            .unzip();
        let code = between(cause, "<Code>", "</Code>").or(phrase);
        let message = between(cause, "<Message>", "</Message>").unwrap_or(if code.is_some() { "" } else { cause });
        Self {
            status: status.and_then(|status| status.parse().ok()),
            code: plain(code.unwrap_or_default()),
            message: plain(message),
        }
    }

    /// Returns whether the request may have failed for its form, and not because of a server error.
    pub fn may_be_unsupported(&self) -> bool {
        self.status
            .map_or(!self.message.starts_with("HTTP error"), |status| status < 500 || status == 501)
    }

    fn is_denial(&self) -> bool {
        let is_forbidden = matches!(self.status, Some(401 | 403)) && self.code != "RequestTimeTooSkewed";
        is_forbidden || CREDENTIAL_CODES.contains(&self.code.as_str())
    }

    pub fn into_error(self, operation: &'static str, url: &str) -> Error {
        let path = url.to_owned();
        let reason = self.to_string();
        if self.is_denial() {
            Error::Denied { operation, path, reason }
        } else {
            Error::Io { operation, path, source: reason.into() }
        }
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        Self::parse(&error.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(status) = self.status {
            write!(f, "{status} ")?;
        }

        let separator = if self.code.is_empty() || self.message.is_empty() {
            ""
        } else {
            ": "
        };
        write!(f, "{}{separator}{}", self.code, self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_one_line_without_the_document_or_the_duration() {
        let response = |status: &str, body: &str| format!("Server returned non-2xx status code: {status}: {body}");
        let xml = |code: &str, message: &str| {
            format!("<?xml?>\n<Error><Code>{code}</Code><Message>{message}</Message><Token-0>s3cret</Token-0></Error>")
        };

        // The cause, the line, and whether it is a denial and may be an unsupported request.
        for (cause, expected, is_denial, may_be_unsupported) in [
            (response("400 Bad Request", &xml("ExpiredToken", "a - b")), "400 ExpiredToken: a - b", true, true),
            (
                response("403 Forbidden", &xml("AccessDenied", "&quot;a&quot;\n\x1b")),
                "403 AccessDenied: \"a\"  ",
                true,
                true,
            ),
            (response("403 Forbidden", &xml("RequestTimeTooSkewed", "")), "403 RequestTimeTooSkewed", false, true),
            (response("501 Not Implemented", ""), "501 Not Implemented", false, true),
            (response("502 Bad Gateway", "<html></html>"), "502 Bad Gateway", false, false),
            ("HTTP error: connection refused".into(), "HTTP error: connection refused", false, false),
        ] {
            let failure =
                Failure::parse(&format!("Generic S3 error: Error performing PUT https://a/b in 3ms - {cause}"));
            assert_eq!(failure.to_string(), expected);
            assert_eq!((failure.is_denial(), failure.may_be_unsupported()), (is_denial, may_be_unsupported), "{cause}");
        }
    }
}
