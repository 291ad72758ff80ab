//! The `kubernetes.Semver` value: a semantic version, with the error messages of upstream's parser.

use std::cmp::Ordering;
use std::fmt;

use kuorum_schema::gofmt::quote;

/// `1.2.3-beta.1+build`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub(crate) numbers: [u64; 3],
    pre_release: Vec<String>,
    build: String,
}

impl Version {
    /// Returns the size of the pre-release and build parts.
    pub fn bytes(&self) -> usize {
        self.pre_release
            .iter()
            .map(|part| part.len() + size_of::<String>())
            .sum::<usize>()
            + self.build.len()
    }

    /// Normalizes a version and parses it, so `v1.02` is 1.2.0.
    pub fn parse_lenient(text: &str) -> Result<Version, String> {
        Self::parse(&normalized(text)?)
    }

    pub fn parse(text: &str) -> Result<Version, String> {
        if text.is_empty() {
            return Err("Version string empty".to_owned());
        }

        let mut parts = text.splitn(3, '.');
        let (Some(major), Some(minor), Some(rest)) = (parts.next(), parts.next(), parts.next()) else {
            return Err("No Major.Minor.Patch elements found".to_owned());
        };

        let (rest, build) = rest.split_once('+').map_or((rest, None), |(rest, build)| (rest, Some(build)));
        let (patch, pre) = rest.split_once('-').map_or((rest, None), |(patch, pre)| (patch, Some(pre)));
        let numbers = [parse_number("Major", major)?, parse_number("Minor", minor)?, parse_number("Patch", patch)?];
        let mut pre_release = Vec::new();
        for part in pre.into_iter().flat_map(|pre| pre.split('.')) {
            if part.is_empty() {
                return Err("Prerelease is empty".to_owned());
            }
            if part.len() > 1 && part.starts_with('0') && part.bytes().all(|b| b.is_ascii_digit()) {
                return Err(format!("Numeric PreRelease version must not contain leading zeroes {}", quote(part)));
            }
            pre_release.push(parse_identifier("prerelease", part)?);
        }

        for part in build.into_iter().flat_map(|build| build.split('.')) {
            if part.is_empty() {
                return Err("Build meta data is empty".to_owned());
            }
            parse_identifier("build meta data", part)?;
        }

        Ok(Version {
            numbers,
            pre_release,
            build: build.unwrap_or_default().to_owned(),
        })
    }
}

/// Normalizes a version to three numbers without a `v` prefix or leading zeros.
fn normalized(text: &str) -> Result<String, String> {
    let text = text.trim_prefix('v');
    let mut parts: Vec<String> = text.splitn(3, '.').map(str::to_owned).collect();
    for part in parts.iter_mut().filter(|part| part.len() > 1) {
        let digits = part.trim_start_matches('0');
        let begins = digits.starts_with(|c: char| c.is_ascii_digit());
        *part = if begins { digits.to_owned() } else { format!("0{digits}") };
    }

    if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
        return Err("short version cannot contain PreRelease/Build meta data".to_owned());
    }
    parts.resize(3, "0".to_owned());
    Ok(parts.join("."))
}

fn parse_number(name: &str, text: &str) -> Result<u64, String> {
    if !text.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("Invalid character(s) found in {} number {}", name.to_ascii_lowercase(), quote(text)));
    }
    if text.len() > 1 && text.starts_with('0') {
        return Err(format!("{name} number must not contain leading zeroes {}", quote(text)));
    }

    let reason = if text.is_empty() { "invalid syntax" } else { "value out of range" };
    text.parse()
        .map_err(|_| format!("strconv.ParseUint: parsing {}: {reason}", quote(text)))
}

fn parse_identifier(part_name: &str, text: &str) -> Result<String, String> {
    if text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        return Ok(text.to_owned());
    }
    Err(format!("Invalid character(s) found in {part_name} {}", quote(text)))
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        let identifier = |a: &String, b: &String| match (a.parse::<u64>(), b.parse::<u64>()) {
            (Ok(a), Ok(b)) => a.cmp(&b),
            (Ok(_), Err(_)) => Ordering::Less,
            (Err(_), Ok(_)) => Ordering::Greater,
            _ => a.cmp(b),
        };

        let pre_release = || match (self.pre_release.is_empty(), other.pre_release.is_empty()) {
            (true, true) => Ordering::Equal,
            // A release sorts after its pre-releases.
            (true, false) => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) => {
                let pairs = self.pre_release.iter().zip(&other.pre_release);
                let first = pairs.map(|(a, b)| identifier(a, b)).find(|order| order.is_ne());
                first.unwrap_or_else(|| self.pre_release.len().cmp(&other.pre_release.len()))
            }
        };
        self.numbers.cmp(&other.numbers).then_with(pre_release)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.numbers;
        write!(f, "{major}.{minor}.{patch}")?;
        if !self.pre_release.is_empty() {
            write!(f, "-{}", self.pre_release.join("."))?;
        }

        if self.build.is_empty() {
            Ok(())
        } else {
            write!(f, "+{}", self.build)
        }
    }
}
