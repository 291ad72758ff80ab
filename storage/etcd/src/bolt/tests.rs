//! Round trips through the writer and the reader, and files with specific damage.

use std::assert_matches;
use std::collections::BTreeMap;
use std::io::{Cursor, Write};

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::{Error, Result};

type Entries = BTreeMap<Vec<u8>, Vec<u8>>;
type Buckets = BTreeMap<Vec<u8>, Entries>;

const PAGE: usize = 1024;

fn write(buckets: &Buckets, page_size: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(Cursor::new(&mut bytes), page_size).unwrap();
    for (name, entries) in buckets.iter().rev() {
        entries
            .iter()
            .for_each(|(key, value)| writer.put(key.clone(), value.clone()).unwrap());
        writer.end_bucket(name).unwrap();
    }

    writer.finish().unwrap();
    bytes
}

fn read(bytes: &[u8]) -> Result<Buckets> {
    let mut file = tempfile::tempfile()?;
    file.write_all(bytes)?;
    let mut reader = Reader::open(&file, bytes.len() as u64)?;
    let mut buckets = Buckets::new();
    for (name, bucket) in reader.buckets()? {
        let entries = buckets.entry(name).or_default();
        reader.for_each(&bucket, |entry| {
            assert_eq!(&bytes[entry.offset as usize..][..entry.value.len()], entry.value);
            entries.insert(entry.key.to_vec(), entry.value.to_vec());
            Ok(())
        })?;
    }
    Ok(buckets)
}

/// One bucket with two entries for each of `leaves` leaves, from page 2. Its branches and the root bucket follow.
fn sample(leaves: u16) -> Buckets {
    let entries = (0..2 * leaves).map(|index| (index.to_be_bytes().to_vec(), vec![7; 450]));
    Buckets::from([(b"b".to_vec(), entries.collect())])
}

fn meta(bytes: &[u8]) -> Meta {
    Meta::decode(bytes.first_chunk().unwrap()).unwrap()
}

fn overwrite(bytes: &mut [u8], offset: usize, with: &[u8]) {
    bytes[offset..][..with.len()].copy_from_slice(with);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn buckets_survive_a_round_trip(
        lengths in btree_map(vec(any::<u8>(), 1..8), btree_map(vec(any::<u8>(), 1..40), 0..5000usize, 0..100), 0..4),
        page_size in (10..=16).prop_map(|exponent| 1usize << exponent),
    ) {
        let fill = |(key, length): (Vec<u8>, usize)| (key, vec![length as u8; length]);
        let buckets = lengths.into_iter().map(|(name, entries)| (name, entries.into_iter().map(fill).collect()));
        let buckets = buckets.collect();
        prop_assert_eq!(read(&write(&buckets, page_size))?, buckets);
    }
}

#[test]
fn no_branch_has_a_single_child() {
    // A branch has room for 56 of these keys.
    for leaves in [2, 56, 57, 113, 56 * 56 + 1] {
        let bytes = write(&sample(leaves), PAGE);
        let children = bytes
            .chunks(PAGE)
            .filter(|page| page[8] == BRANCH_PAGE as u8)
            .map(|page| page[10]);
        assert!(children.min() >= Some(2), "{leaves} leaves");
        assert_eq!(read(&bytes).unwrap(), sample(leaves));
    }
}

#[test]
fn values_of_over_half_a_page_waste_little() {
    let entries = (0..200u8).map(|key| (vec![key], vec![key; 2100])).collect();
    assert!(write(&Buckets::from([(b"b".to_vec(), entries)]), 4096).len() < 200 * 2100 * 5 / 4);
}

#[test]
fn an_inline_bucket_is_read() {
    let leaf = |id, flags: u32, key: &[u8], value: &[u8]| {
        let element = [flags, 16, key.len() as u32, value.len() as u32].map(u32::to_le_bytes);
        [&page_header(id, LEAF_PAGE, 1, 0), element.as_flattened(), key, value].concat()
    };
    let mut bytes = write(&Buckets::new(), PAGE);
    let inline = [vec![0; BUCKET_HEADER_BYTES], leaf(0, 0, b"key", b"value")].concat();
    overwrite(&mut bytes, 2 * PAGE, &leaf(2, BUCKET_ELEMENT, b"b", &inline));
    assert_eq!(read(&bytes).unwrap()[&b"b"[..]], Entries::from([(b"key".to_vec(), b"value".to_vec())]));
}

#[test]
fn the_newer_valid_meta_page_counts() {
    for newer in [0, 1] {
        // A later transaction has removed all buckets.
        let mut bytes = write(&sample(3), PAGE);
        let old = meta(&bytes);
        bytes.extend(page_header(old.page_count, LEAF_PAGE, 0, 0));
        bytes.resize(bytes.len().next_multiple_of(PAGE), 0);

        let new = Meta {
            root: old.page_count,
            page_count: old.page_count + 1,
            transaction: 2,
            ..old
        };
        overwrite(&mut bytes, newer * PAGE, &new.encode(newer as u64));
        assert_eq!(read(&bytes).unwrap(), Buckets::new());

        bytes[newer * PAGE + 40] ^= 1;
        assert_eq!(read(&bytes).unwrap(), sample(3));
        bytes[(1 - newer) * PAGE + 40] ^= 1;
        assert_eq!(read(&bytes).unwrap_err().to_string(), "the file is damaged: it has no valid meta page");
    }
}

#[test]
fn a_page_count_beyond_the_file_is_refused() {
    let mut bytes = write(&sample(3), PAGE);
    let huge = Meta { page_count: u64::MAX, transaction: 2, ..meta(&bytes) };
    overwrite(&mut bytes, 0, &huge.encode(0));
    assert_matches!(read(&bytes), Err(Error::Truncated { .. }));
}

#[test]
fn damaged_pages_are_refused() {
    let leaf = 3 * PAGE;
    let branch = 5 * PAGE;
    let root = 6 * PAGE;
    let first_child = branch + PAGE_HEADER_BYTES + 8;
    let cases: [(usize, &[u8], &str); 13] = [
        (leaf, &[9], "is not page 3"),
        (leaf + 8, &[0x10], "is not a valid branch or leaf page"),
        (leaf + 10, &[1], "is not a valid branch or leaf page"),
        (leaf + 10, &[0xff; 2], "is not a valid branch or leaf page"),
        (leaf + 12, &[0xff; 4], "has too many overflow pages"),
        (leaf + 12, &[1], "is in use twice"),
        (leaf + 28, &[0xff; 4], "is not a valid branch or leaf page"),
        (leaf + 48, &[0, 3], "has keys out of order"),
        (first_child, &[3], "has keys out of order"),
        (first_child, &[5], "is in use twice"),
        (first_child, &[1], "refers to page 1"),
        (first_child, &[7], "refers to page 7"),
        (root + 16, &[0], "is not a bucket"),
    ];

    for (offset, with, expected) in cases {
        let mut bytes = write(&sample(3), PAGE);
        overwrite(&mut bytes, offset, with);
        let error = read(&bytes).unwrap_err().to_string();
        assert!(error.contains(expected), "{with:?} at {offset}: {error}");
    }
}

#[test]
fn a_long_chain_of_branches_is_refused() {
    let mut bytes = write(&sample(100), PAGE);
    for id in 2..100u64 {
        let element = [&16u32.to_le_bytes()[..], &2u32.to_le_bytes(), &(id + 1).to_le_bytes()].concat();
        overwrite(&mut bytes, id as usize * PAGE, &[page_header(id, BRANCH_PAGE, 1, 0), element, vec![0, 0]].concat());
    }
    assert!(read(&bytes).unwrap_err().to_string().contains("is too deep"));
}
