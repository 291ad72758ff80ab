//! Combines variations into chains: each alone, every name with every constraint and host, and many at random.

use rand::prelude::*;
use rustls_pki_types::CertificateDer;

use super::differences::is_listed;
use super::draft::{Draft, HOST, sign_chain};
use super::variations::{self, Variation};

const RANDOM_CASES: usize = 3000;
const POLICY_CASES: usize = 1500;
const HOSTS: [&str; 8] = [HOST, "X.a.ORG.", "a.org", "y.x.a.org", "org", "10.0.0.1", "::ffff:10.0.0.1", "::1"];

/// Which certificates are trusted, and which are sent.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    Plain,
    Reversed,
    LeafAlone,
    TrustedIssuer,
    TrustedLeaf,
    /// The trusted CA has the root's name and another key.
    Namesake,
    /// The trusted CA has signed the root.
    CrossSigned,
    /// The root and another CA have signed each other, and neither is trusted.
    Loop,
    /// The CAs also exist without their variations.
    Reissued,
}

use Shape::*;

const SHAPES: [Shape; 9] =
    [Plain, Reversed, LeafAlone, TrustedIssuer, TrustedLeaf, Namesake, CrossSigned, Loop, Reissued];

pub struct Case {
    pub shape: Shape,
    pub length: u8,
    /// Each with the level of its certificate, where the leaf is 0.
    pub variations: Vec<(u8, Variation)>,
    /// `None` verifies a client.
    pub host: Option<&'static str>,
}

pub struct Certificates {
    pub trusted: Vec<CertificateDer<'static>>,
    pub sent: Vec<CertificateDer<'static>>,
}

pub fn generate(rng: &mut StdRng) -> Vec<Case> {
    let groups = variations::groups();
    let plain = |variations, host| Case { shape: Plain, length: 3, variations, host };

    let mut cases = Vec::new();
    for variation in groups.iter().flatten() {
        cases.extend((0..3).map(|level| plain(vec![(level, variation.clone())], None)));
    }

    for name in variations::names() {
        cases.extend(HOSTS.map(|host| plain(vec![(0, name.clone())], Some(host))));
        for constraint in variations::name_constraints() {
            cases.push(plain(vec![(0, name.clone()), (rng.random_range(1..3), constraint)], None));
        }
    }

    cases.extend((0..RANDOM_CASES).map(|_| random_case(rng, &groups, 3)));
    let policies = [variations::policies()];
    cases.extend((0..POLICY_CASES).map(|_| Case { shape: Plain, ..random_case(rng, &policies, 12) }));
    cases
}

fn random_case(rng: &mut StdRng, groups: &[Vec<Variation>], variations_max: usize) -> Case {
    let length = rng.random_range(2..=5);
    let mut variations = Vec::new();
    for _ in 0..rng.random_range(1..=variations_max) {
        let variation = groups.choose(rng).unwrap().choose(rng).unwrap();
        // A known difference could hide a new one.
        if !is_listed(&variation.name) {
            variations.push((rng.random_range(0..length), variation.clone()));
        }
    }

    Case {
        shape: *SHAPES.choose(rng).unwrap(),
        length,
        variations,
        host: rng.random_bool(0.5).then_some(HOST),
    }
}

impl Case {
    pub fn describe(&self) -> String {
        let levels: Vec<_> = self.variations.iter().map(|(level, _)| level).collect();
        format!("at levels {levels:?} of {}, {:?}, host {:?}", self.length, self.shape, self.host)
    }

    pub fn build(&self) -> Certificates {
        let ordinary: Vec<_> = (0..self.length).map(Draft::at_level).collect();
        let mut drafts = ordinary.clone();
        for (level, variation) in &self.variations {
            (variation.apply)(&mut drafts[usize::from(*level)]);
        }

        let root = drafts.last().unwrap();
        let other = Draft::at_level(10);
        let chain = sign_chain(&drafts);
        let mut sent = chain.clone();
        let mut trusted = sent.split_off(sent.len() - 1);

        match self.shape {
            Plain => {}
            Reversed => sent[1..].reverse(),
            LeafAlone => sent.truncate(1),
            TrustedIssuer => trusted = vec![chain[1].clone()],
            TrustedLeaf => trusted = vec![chain[0].clone()],
            Namesake => trusted = sign_chain(&[Draft { subject: root.subject.clone(), ..other }]),
            CrossSigned => {
                sent.extend([root.signed_by(root), other.signed_by(root), root.signed_by(&other)]);
                trusted = sign_chain(&[other]);
            }
            Loop => {
                sent.extend([other.signed_by(root), root.signed_by(&other)]);
                trusted = sign_chain(&[Draft::at_level(11)]);
            }
            Reissued => {
                sent.extend(sign_chain(&ordinary[1..]));
                trusted.extend(sent.pop());
            }
        }
        Certificates { trusted, sent }
    }
}
