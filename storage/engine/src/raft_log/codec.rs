//! Binary encoding of raft log records and of the applied state. A decoded payload is a slice of its record, not a
//! copy.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};
use kuorum_raft::ports::{Applied, LogDiskState, LogEntry, LogId, Member, Membership, Payload, StoredMembership, Vote};

const BLANK: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;

fn write_checksum(out: &mut [u8]) {
    let checksum = crc32fast::hash(&out[4..]);
    out[..4].copy_from_slice(&checksum.to_le_bytes());
}

/// Verifies the checksum and returns the bytes after it.
fn verify_checksum(row: &[u8]) -> Option<&[u8]> {
    let (checksum, rest) = row.split_first_chunk::<4>()?;
    (crc32fast::hash(rest).to_le_bytes() == *checksum).then_some(rest)
}

fn put_log_id(id: &LogId, out: &mut Vec<u8>) {
    out.put_u64_le(id.term);
    out.put_u64_le(id.node_id);
    out.put_u64_le(id.index);
}

fn take_u64(row: &mut &[u8]) -> Option<u64> {
    row.try_get_u64_le().ok()
}

fn take_log_id(row: &mut &[u8]) -> Option<LogId> {
    Some(LogId {
        term: take_u64(row)?,
        node_id: take_u64(row)?,
        index: take_u64(row)?,
    })
}

pub(super) fn put_vote(vote: &Vote, out: &mut Vec<u8>) {
    out.put_u64_le(vote.term);
    out.put_u64_le(vote.node_id);
    out.put_u8(u8::from(vote.committed));
}

pub(super) fn take_vote(row: &mut &[u8]) -> Option<Vote> {
    Some(Vote {
        term: take_u64(row)?,
        node_id: take_u64(row)?,
        committed: row.try_get_u8().ok()? == 1,
    })
}

pub(super) fn put_entry(entry: &LogEntry, out: &mut Vec<u8>) {
    put_log_id(&entry.id, out);
    match &entry.payload {
        Payload::Blank => out.put_u8(BLANK),
        Payload::Command(bytes) => {
            out.put_u8(COMMAND);
            out.extend_from_slice(bytes);
        }
        Payload::Membership(membership) => {
            out.put_u8(MEMBERSHIP);
            put_membership(membership, out);
        }
    }
}

pub(super) fn take_entry(row: &Bytes) -> Option<LogEntry> {
    let mut rest = &row[..];
    let id = take_log_id(&mut rest)?;
    let payload = match rest.try_get_u8().ok()? {
        BLANK if rest.is_empty() => Payload::Blank,
        COMMAND => Payload::Command(row.slice(row.len() - rest.len()..)),
        MEMBERSHIP => Payload::Membership(take_membership(&mut rest)?),
        _ => return None,
    };
    Some(LogEntry { id, payload })
}

pub(super) fn put_state(state: &LogDiskState, out: &mut Vec<u8>) {
    out.put_u8(u8::from(state.vote.is_some()));
    if let Some(vote) = &state.vote {
        put_vote(vote, out);
    }
    for id in [&state.committed, &state.purged, &state.last] {
        put_optional(id.as_ref(), out);
    }
}

pub(super) fn take_state(mut row: &[u8]) -> Option<LogDiskState> {
    let row = &mut row;
    let vote = match row.try_get_u8().ok()? {
        0 => None,
        _ => Some(take_vote(row)?),
    };
    Some(LogDiskState {
        vote,
        committed: take_optional(row)?,
        purged: take_optional(row)?,
        last: take_optional(row)?,
    })
}

/// Encodes the state machine's applied log id, its membership, and the members that have left.
pub fn encode_applied(applied: &Applied) -> Vec<u8> {
    let mut out = vec![0; 4];
    put_optional(applied.log_id.as_ref(), &mut out);
    put_optional(applied.membership.log_id.as_ref(), &mut out);
    put_membership(&applied.membership.membership, &mut out);

    // Release 0.3 ignores these, and drops them when it writes the row.
    applied.removed.iter().for_each(|id| out.put_u64_le(*id));
    write_checksum(&mut out);
    out
}

pub fn decode_applied(row: &[u8]) -> Option<Applied> {
    let mut row = verify_checksum(row)?;
    let log_id = take_optional(&mut row)?;
    let membership = StoredMembership {
        log_id: take_optional(&mut row)?,
        membership: take_membership(&mut row)?,
    };
    Some(Applied {
        log_id,
        membership,
        removed: std::iter::from_fn(|| take_u64(&mut row)).collect(),
    })
}

pub(super) fn put_optional(id: Option<&LogId>, out: &mut Vec<u8>) {
    out.put_u8(u8::from(id.is_some()));
    if let Some(id) = id {
        put_log_id(id, out);
    }
}

pub(super) fn take_optional(row: &mut &[u8]) -> Option<Option<LogId>> {
    match row.try_get_u8().ok()? {
        0 => Some(None),
        1 => Some(Some(take_log_id(row)?)),
        _ => None,
    }
}

fn put_text(text: &str, out: &mut Vec<u8>) {
    out.put_u32_le(text.len() as u32);
    out.extend_from_slice(text.as_bytes());
}

fn take_text(row: &mut &[u8]) -> Option<String> {
    let length = row.try_get_u32_le().ok()? as usize;
    let (text, rest) = row.split_at_checked(length)?;
    *row = rest;
    String::from_utf8(text.to_vec()).ok()
}

fn take_texts(row: &mut &[u8]) -> Option<Vec<String>> {
    let count = row.try_get_u32_le().ok()?;
    (0..count).map(|_| take_text(row)).collect()
}

fn put_membership(membership: &Membership, out: &mut Vec<u8>) {
    out.put_u32_le(membership.voters.len() as u32);
    for set in &membership.voters {
        out.put_u32_le(set.len() as u32);
        set.iter().for_each(|id| out.put_u64_le(*id));
    }

    out.put_u32_le(membership.members.len() as u32);
    for (id, member) in &membership.members {
        out.put_u64_le(*id);
        put_text(&member.name, out);
        for urls in [&member.peer_urls, &member.client_urls] {
            out.put_u32_le(urls.len() as u32);
            urls.iter().for_each(|url| put_text(url, out));
        }
    }

    // These fields come last, so that readers of the first format version ignore them.
    for member in membership.members.values() {
        out.put_u64_le(member.directory_id);
        out.put_u8(u8::from(member.promote));
    }
}

fn take_membership(row: &mut &[u8]) -> Option<Membership> {
    let mut voters = Vec::new();
    for _ in 0..row.try_get_u32_le().ok()? {
        let count = row.try_get_u32_le().ok()?;
        voters.push((0..count).map(|_| take_u64(row)).collect::<Option<BTreeSet<_>>>()?);
    }

    let mut members = BTreeMap::new();
    for _ in 0..row.try_get_u32_le().ok()? {
        let id = take_u64(row)?;
        let name = take_text(row)?;
        let peer_urls = take_texts(row)?;
        let client_urls = take_texts(row)?;
        members.insert(id, Member { name, peer_urls, client_urls, ..Member::default() });
    }

    if !row.is_empty() {
        for member in members.values_mut() {
            member.directory_id = take_u64(row)?;
            member.promote = row.try_get_u8().ok()? == 1;
        }
    }
    Some(Membership { voters, members })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership() -> Membership {
        let member = |n: &str| Member {
            name: n.into(),
            peer_urls: vec![format!("https://{n}:2380")],
            client_urls: vec![],
            directory_id: 8,
            promote: n == "a",
        };
        Membership {
            voters: vec![BTreeSet::from([1, 2]), BTreeSet::from([2])],
            members: BTreeMap::from([(1, member("a")), (2, member("b"))]),
        }
    }

    #[test]
    fn entries_round_trip() {
        let payloads =
            [Payload::Blank, Payload::Command(Bytes::from_static(b"command")), Payload::Membership(membership())];
        for payload in payloads {
            let entry = LogEntry { id: LogId { term: 3, node_id: 9, index: 77 }, payload };
            let mut row = Vec::new();
            put_entry(&entry, &mut row);
            assert_eq!(take_entry(&row.into()), Some(entry));
        }
    }

    #[test]
    fn membership_without_directory_ids_decodes() {
        let mut row = Vec::new();
        put_membership(&membership(), &mut row);
        let first_version = &mut &row[..row.len() - 2 * 9];
        let mut expected = membership();
        for member in expected.members.values_mut() {
            member.directory_id = 0;
            member.promote = false;
        }
        assert_eq!(take_membership(first_version), Some(expected));
    }

    #[test]
    fn state_round_trips() {
        let id = Some(LogId { term: 3, node_id: 9, index: 77 });
        let vote = Some(Vote { term: 4, node_id: 1, committed: true });
        for state in [LogDiskState::default(), LogDiskState { vote, committed: None, purged: id, last: id }] {
            let mut row = Vec::new();
            put_state(&state, &mut row);
            assert_eq!(take_state(&row), Some(state));
        }
    }

    #[test]
    fn applied_round_trips() {
        let id = LogId { term: 1, node_id: 2, index: 3 };
        let stored = StoredMembership { log_id: Some(id), membership: membership() };
        for applied in [Applied::default(), Applied { log_id: Some(id), membership: stored, removed: vec![5, 4] }] {
            assert_eq!(decode_applied(&encode_applied(&applied)), Some(applied));
        }
    }
}
