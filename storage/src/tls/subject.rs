//! Reads the key prefix to which a subject restricts its certificate (`docs/decisions/shared-store.md`).

use kuorum_proto::Prefix;

/// A confined front-end's organization is this, followed by its prefix.
pub const PREFIX_ORGANIZATION: &str = "kuorum:front-end:";
const UNCONFINED: [&str; 4] = ["kuorum:front-end", "kuorum:peer", "kuorum:operator", "kuorum:backup"];

/// A subject that may have been meant to confine the certificate, and does not say clearly to what.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed;

/// Returns the prefix to which the encoded organizations of a subject confine the certificate.
///
/// # Errors
/// If they hold a misspelt role, an invalid prefix, or a prefix together with another prefix or role.
pub fn restricted_prefix<'a>(organizations: impl Iterator<Item = &'a [u8]>) -> Result<Option<Prefix>, Malformed> {
    // The zero bytes of a BMPString must not hide a restriction.
    let looks_like_role = |encoded: &&[u8]| {
        let visible = encoded
            .iter()
            .filter(|byte| byte.is_ascii_graphic())
            .map(u8::to_ascii_lowercase);
        visible.take("kuorum:".len()).eq(*b"kuorum:")
    };

    let roles: Vec<&[u8]> = organizations.filter(looks_like_role).collect();
    if roles
        .iter()
        .all(|role| UNCONFINED.iter().any(|known| known.as_bytes() == *role))
    {
        return Ok(None);
    }
    let [role] = roles[..] else { return Err(Malformed) };

    let text = std::str::from_utf8(role)
        .ok()
        .and_then(|role| role.strip_prefix(PREFIX_ORGANIZATION))
        .ok_or(Malformed)?;
    let prefix: Prefix = text.parse().map_err(|_| Malformed)?;

    // Neither an empty variable in a template nor `..` may widen the prefix.
    let is_literal = text.trim_prefix('/') == prefix.as_str().trim_matches('/');
    if is_literal && prefix.as_str() != "/" {
        Ok(Some(prefix))
    } else {
        Err(Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(organizations: &[&str]) -> Result<Option<String>, Malformed> {
        let prefix = restricted_prefix(organizations.iter().map(|organization| organization.as_bytes()))?;
        Ok(prefix.map(|prefix| prefix.to_string()))
    }

    #[test]
    fn subject_confines_to_one_literal_prefix() {
        for unconfined in [&[][..], &["system:masters"], &["kuorum:front-end"], &["kuorum:peer", "kuorum:operator"]] {
            assert_eq!(parse(unconfined), Ok(None), "{unconfined:?}");
        }
        assert_eq!(parse(&["kuorum:front-end:a"]), Ok(Some("/a".into())));
        assert_eq!(parse(&["Example", "kuorum:front-end:/a/b"]), Ok(Some("/a/b".into())));
    }

    #[test]
    fn unclear_subject_is_malformed() {
        for prefix in ["", "/", "/a/", "/a/..", "/a/../b", "/a//b", "/a\n"] {
            assert_eq!(parse(&[&format!("{PREFIX_ORGANIZATION}{prefix}")]), Err(Malformed), "{prefix:?}");
        }

        let bmp: String = "kuorum:front-end:/a".chars().flat_map(|c| ['\0', c]).collect();
        for misspelt in ["kuorum:frontend:/a", "Kuorum:front-end:/a", " kuorum:front-end:/a", "kuorum:peer:/a", &bmp] {
            assert_eq!(parse(&[misspelt]), Err(Malformed), "{misspelt:?}");
        }
        for second in ["kuorum:front-end:/a", "kuorum:front-end:/b", "kuorum:front-end", "kuorum:operator"] {
            assert_eq!(parse(&["kuorum:front-end:/a", second]), Err(Malformed), "{second}");
            assert_eq!(parse(&[second, "kuorum:front-end:/a"]), Err(Malformed), "{second}");
        }
    }

    #[test]
    fn prefixes_are_normalized_like_kube_apiserver() {
        let cases = [("a", "/a/"), ("/a/", "/a/"), ("//a/./b//", "/a/b/"), ("/a/../../b", "/b/"), ("", "/")];
        for (text, expected) in cases {
            assert_eq!(text.parse::<Prefix>().unwrap().as_str(), expected, "{text}");
        }
        assert!("a".repeat(2000).parse::<Prefix>().unwrap_err().contains("must have at most"));
    }
}
