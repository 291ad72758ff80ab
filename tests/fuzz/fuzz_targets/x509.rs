//! Fuzzes certificate parsing (DER and PEM) and chain verification. Only certificates that a CA has signed may verify.
//!
//! Mutations invalidate the signature, and most checks come after the signature check. Each chain is therefore also
//! re-signed with its issuers' key and verified against its own last certificate.
#![no_main]

use std::sync::LazyLock;

use kuorum_certificates::{Purpose, Roots, identity};
use kuorum_fuzz::{KEYS, add_generated_seeds};
use kuorum_schema::der::{self, BIT_STRING, SEQUENCE};
use libfuzzer_sys::fuzz_target;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, NameConstraints, SanType, SigningKey,
};

const NOW: i64 = 1_800_000_000;
/// Longer chains cost more signatures without reaching new code.
const CHAIN_MAX: usize = 5;

/// P-256, P-384 and RSA.
static SIGNERS: LazyLock<[KeyPair; 3]> =
    LazyLock::new(|| [0, 1, 2].map(|at| KeyPair::from_pem(KEYS[at]).expect("the test keys are valid")));
/// A leaf, an intermediate CA and a root CA for each key.
static CHAINS: LazyLock<[[Vec<u8>; 3]; 3]> = LazyLock::new(|| SIGNERS.each_ref().map(chain));
static ROOTS: LazyLock<Roots> = LazyLock::new(|| {
    Roots::from_der(&CHAINS.each_ref().map(|[.., root]| root.as_slice().into())).expect("the roots are valid")
});

fuzz_target!(init: seeds(), |input| run(input));

fn seeds() {
    for [leaf, intermediate, _] in CHAINS.iter() {
        let verified = ROOTS.verify(&leaf[..].into(), &[intermediate[..].into()], Purpose::Client, NOW);
        verified.expect("the seeds are valid chains");
    }
    let pem = params("pem").self_signed(&SIGNERS[0]).expect("the test keys can sign").pem() + KEYS[0];
    add_generated_seeds("x509", CHAINS.iter().map(|chain| chain.concat()).chain([pem.into()]));
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn chain(key: &KeyPair) -> [Vec<u8>; 3] {
    let mut root = params("root");
    root.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    root.key_usages = vec![KeyUsagePurpose::KeyCertSign];

    let mut intermediate = params("intermediate");
    intermediate.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    intermediate.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![
            GeneralSubtree::DnsName("example.org".to_owned()),
            GeneralSubtree::Rfc822Name("example.org".to_owned()),
            GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([192, 0, 2, 0], 24)),
        ],
        excluded_subtrees: vec![GeneralSubtree::DnsName(".b.example.org".to_owned())],
    });

    let mut leaf = params("leaf");
    let ascii = |text: &str| text.try_into().expect("the names are ASCII");
    leaf.subject_alt_names = vec![
        SanType::DnsName(ascii("a.example.org")),
        SanType::Rfc822Name(ascii("alice@example.org")),
        SanType::URI(ascii("spiffe://example.org:443/a")),
        SanType::IpAddress([192, 0, 2, 1].into()),
    ];

    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    [(&leaf, &intermediate), (&intermediate, &root), (&root, &root)].map(|(subject, issuer)| {
        subject
            .signed_by(key, &Issuer::from_params(issuer, key))
            .expect("the test keys can sign")
            .der()
            .to_vec()
    })
}

/// Iterates over the DER values at the start of `bytes`, each including its tag and length.
fn values(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (_, rest) = der::first(bytes)?;
        bytes.split_off(..bytes.len() - rest.len())
    })
}

/// Returns the signed part (`tbsCertificate`) of a certificate and its signature algorithm.
fn signed_part(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = values(der::element(certificate, SEQUENCE)?.0);
    parts.next().zip(parts.next())
}

fn signed_again(certificate: &[u8]) -> Option<Vec<u8>> {
    let encode = |tag: u8, content: &[u8]| {
        let length = u16::try_from(content.len()).ok()?.to_be_bytes();
        let length = if content.len() < 0x80 {
            &length[1..]
        } else {
            &[0x82, length[0], length[1]]
        };
        Some([&[tag], length, content].concat())
    };

    let (signed, algorithm) = signed_part(certificate)?;
    let signature = [vec![0], SIGNERS[0].sign(signed).ok()?].concat();
    encode(SEQUENCE, &[signed, algorithm, &encode(BIT_STRING, &signature)?].concat())
}

fn verifies(roots: &Roots, chain: &[Vec<u8>]) -> bool {
    let chain: Vec<_> = chain.iter().map(|certificate| certificate.as_slice().into()).collect();
    let Some((leaf, others)) = chain.split_first() else { return false };
    roots
        .verify(leaf, others, Purpose::Client, NOW)
        .inspect_err(|why| assert!(!why.to_string().is_empty()))
        .is_ok()
}

fn run(input: &[u8]) {
    if let Ok(identity) = identity(input, input) {
        Roots::from_der(&identity.cert[..1]).expect("the certificate of an identity can be parsed");
    }

    let chain: Vec<Vec<u8>> = values(input).take(CHAIN_MAX).map(<[u8]>::to_vec).collect();
    if verifies(&ROOTS, &chain) {
        let leaf = signed_part(&chain[0]).map(|(signed, _)| signed);
        let mut issued = CHAINS.iter().flatten().filter_map(|certificate| signed_part(certificate));
        // The parser also accepts BER's other encodings of the outer sequence, which `signed_part` does not.
        assert!(leaf.is_none_or(|leaf| issued.any(|(signed, _)| signed == leaf)), "forged certificate");
    }

    let Some((root, below)) = chain.split_last() else { return };
    let Ok(roots) = Roots::from_der(&[root[..].into()]) else { return };
    verifies(
        &roots,
        &below
            .iter()
            .filter_map(|certificate| signed_again(certificate))
            .collect::<Vec<_>>(),
    );
}
