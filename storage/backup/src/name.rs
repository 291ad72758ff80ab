//! The names of a backup's files. A name says what its file covers, so one listing gives the restorable ranges.

use std::fmt;

use crate::moment::Moment;

/// The changes after one moment, up to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Segment {
    pub start: Moment,
    pub end: Moment,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    /// The manifest of a base, which is written after its parts.
    Base(Moment),
    Part(Moment, u32),
    Segment(Segment),
    /// The manifest of the chain.
    Chain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub chain: u32,
    pub content: Content,
}

impl Name {
    /// Returns `None` for any file that a backup would not have written, which is then never read or deleted.
    pub fn parse(text: &str) -> Option<Self> {
        let (stem, _) = text.rsplit_once('.')?;
        let mut words = stem.split('-');
        let chain = words.next()?.parse().ok()?;
        let kind = words.next()?;
        let numbers: Vec<u64> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
        let moment = |revision, time_ms| Moment { revision, time_ms };
        let content = match (kind, &numbers[..]) {
            ("chain", []) => Content::Chain,
            ("base", &[revision, time]) => Content::Base(moment(revision, time)),
            ("base", &[revision, time, part]) => Content::Part(moment(revision, time), part.try_into().ok()?),
            ("changes", &[after, start, up_to, end]) => {
                Content::Segment(Segment { start: moment(after, start), end: moment(up_to, end) })
            }
            _ => return None,
        };
        Some(Self { chain, content }).filter(|name| name.to_string() == text)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers = |moment: Moment| format!("{:016}-{:013}", moment.revision, moment.time_ms);
        write!(f, "{:06}-", self.chain)?;
        match self.content {
            Content::Chain => write!(f, "chain.json"),
            Content::Base(base) => write!(f, "base-{}.json", numbers(base)),
            Content::Part(base, part) => write!(f, "base-{}-{part:06}.part", numbers(base)),
            Content::Segment(Segment { start, end }) => {
                write!(f, "changes-{}-{}.segment", numbers(start), numbers(end))
            }
        }
    }
}

/// The file with which a writer claims the location. The nonce keeps two writers from using one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    pub number: u64,
    pub nonce: u64,
}

impl Claim {
    pub fn parse(text: &str) -> Option<Self> {
        let (number, nonce) = text.strip_circumfix("writer-", ".json")?.split_once('-')?;
        let claim = Self {
            number: number.parse().ok()?,
            nonce: u64::from_str_radix(nonce, 16).ok()?,
        };
        Some(claim).filter(|claim| claim.to_string() == text)
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "writer-{:06}-{:016x}.json", self.number, self.nonce)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_other_files_are_ignored() {
        let start = Moment { revision: 7, time_ms: 1 };
        let end = Moment { revision: u64::MAX, time_ms: u64::MAX };
        let segment = Content::Segment(Segment { start, end });
        for content in [Content::Chain, Content::Base(start), Content::Part(end, 3), segment] {
            let name = Name { chain: 2, content };
            assert_eq!(Name::parse(&name.to_string()), Some(name));
        }

        let claim = Claim { number: 3, nonce: u64::MAX };
        assert_eq!((Claim::parse(&claim.to_string()), Claim::parse("writer-3-f.json")), (Some(claim), None));

        for other in ["", "notes.txt", "1-chain.json", "000001-chain.bak", "000001-base-7-1.json", "000001-chain"] {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }
}
