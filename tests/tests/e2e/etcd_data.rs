//! The crate `kuorum-etcd` against a real etcd: its files and its endpoint are read, and it serves a written snapshot.

use std::assert_matches;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use kuorum_etcd::{Error, Source, live, snapshot};
use kuorum_proto::Record;
use kuorum_tests::dev::Dev;
use kuorum_tests::etcd::{self, Etcd};
use kuorum_tests::{lock_machine, script, wait};
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::transport::Channel;

const TTL_SECONDS: u64 = 3660;

/// Returns the revision and the keys according to etcdctl. All leases are taken to have [`TTL_SECONDS`].
fn served(etcd: &Etcd) -> Result<(u64, Vec<Record>)> {
    let response: Value = serde_json::from_str(&etcd.ctl(&["get", "", "--from-key", "--write-out=json"])?)?;
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let bytes = |value: &Value| BASE64_STANDARD.decode(value.as_str().unwrap_or("")).map(Bytes::from);
    let records = response["kvs"].as_array().into_iter().flatten().map(|stored| {
        Ok(Record {
            key: bytes(&stored["key"])?,
            value: bytes(&stored["value"])?,
            create_revision: number(&stored["create_revision"]),
            mod_revision: number(&stored["mod_revision"]),
            version: number(&stored["version"]),
            ttl_seconds: if number(&stored["lease"]) == 0 { 0 } else { TTL_SECONDS },
        })
    });
    Ok((number(&response["header"]["revision"]), records.collect::<Result<_>>()?))
}

fn assert_reads(source: &dyn Source, (revision, expected): &(u64, Vec<Record>)) -> Result<()> {
    assert_eq!((source.revision(), source.key_count()), (*revision, expected.len() as u64));
    // The values are too large to print.
    ensure!(source.records(b"").collect::<Result<Vec<_>, _>>()? == *expected, "the records differ");
    Ok(())
}

fn connect(runtime: &Runtime, etcd: &Etcd) -> Result<live::Reader> {
    runtime
        .block_on(async { Ok(live::Reader::connect(Channel::from_shared(etcd.endpoint())?.connect().await?).await?) })
}

fn compact(etcd: &Etcd, revision: u64) -> Result<()> {
    etcd.ctl(&["compact", "--physical", &revision.to_string()]).map(drop)
}

#[test]
fn the_endpoint_the_snapshot_and_the_database_have_the_keys_that_etcd_serves() -> Result<()> {
    if !etcd::is_installed() {
        return Ok(());
    }

    let _machine = lock_machine();
    let mut etcd = Etcd::start()?;
    let directory = TempDir::new()?;
    let runtime = Runtime::new()?;
    etcd.put("/large", &vec![0xfe; 1_400_000], None)?;
    etcd.put("/expires", b"soon", Some(&etcd.grant(TTL_SECONDS)?))?;
    for key in ["outside", "/overwritten", "/recreated", "/deleted", "/overwritten"] {
        etcd.put(key, &key.as_bytes().repeat(300), None)?;
    }

    etcd.ctl(&["del", "/recreated"])?;
    etcd.put("/recreated", b"again", None)?;
    let before = served(&etcd)?;
    let live_before = connect(&runtime, &etcd)?;
    etcd.ctl(&["del", "/deleted"])?;
    assert_reads(&live_before, &before)?;

    let expected = served(&etcd)?;
    assert_eq!(expected.1.len(), 5);

    let with_history = directory.path().join("history.db");
    let compacted = directory.path().join("compacted.db");
    etcd.save(&with_history)?;
    // This can remove the last row, a tombstone.
    compact(&etcd, expected.0)?;
    assert_matches!(live_before.records(b"").next(), Some(Err(Error::Compacted(_))));
    assert_reads(&connect(&runtime, &etcd)?, &expected)?;

    etcd.ctl(&["user", "add", "root:password"])?;
    etcd.save(&compacted)?;
    assert_matches!(snapshot::Reader::open(&etcd.database()), Err(Error::InUse));
    etcd.stop()?;

    let files = [(with_history, true, false), (compacted, true, true), (etcd.database(), false, true)];
    for (path, has_hash, has_auth) in files {
        let reader = snapshot::Reader::open(&path)?;
        assert_eq!((reader.is_hash_verified(), reader.has_auth()), (has_hash, has_auth), "{}", path.display());
        assert_reads(&reader, &expected).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

#[test]
fn etcd_restores_serves_and_maintains_a_written_snapshot() -> Result<()> {
    if !etcd::is_installed() {
        return Ok(());
    }
    const REVISION: u64 = 1_800_000_000_000_000;

    let _machine = lock_machine();
    let directory = TempDir::new()?;
    let runtime = Runtime::new()?;

    // Enough for two levels of branches. Keys share revisions, which are not in key order.
    let record = |index: u64| Record {
        key: format!("/keys/{index:04}").into(),
        value: vec![index as u8; if index == 7 { 1_400_000 } else { index as usize % 1500 }].into(),
        create_revision: 2 + index,
        mod_revision: REVISION - 1 - index * 7 % 1000,
        version: 1 + index % 3,
        ttl_seconds: if index.is_multiple_of(10) { TTL_SECONDS } else { 0 },
    };

    let written = (REVISION, (0..3000).map(record).collect::<Vec<_>>());
    let path = directory.path().join("written.db");
    let mut writer = snapshot::Writer::create(&path)?;
    written.1.iter().try_for_each(|record| writer.put(record))?;
    writer.put(&Record { key: "/short-lived".into(), ttl_seconds: 1, ..record(1) })?;
    writer.finish(REVISION)?;

    // This runs bbolt's own check of the file.
    let status =
        script::run("status", etcd::etcdutl().args(["snapshot", "status"]).arg(&path).arg("--write-out=json"))?;
    assert!(status.contains(&REVISION.to_string()));

    let etcd = Etcd::restore(&path)?;
    wait::until("the lease to expire", || Ok(etcd.ctl(&["get", "/short-lived"])?.is_empty().then_some(())))?;
    let restored = (REVISION + 1, written.1);
    ensure!(served(&etcd)? == restored, "etcd serves other keys");
    assert_reads(&connect(&runtime, &etcd)?, &restored)?;

    let error = etcd
        .ctl(&["get", "/keys/0001", &format!("--rev={}", REVISION - 1)])
        .unwrap_err();
    assert!(error.to_string().contains("has been compacted"), "{error}");

    // The compaction makes bbolt rebalance the written pages.
    etcd.ctl(&["del", "/keys/0100", "/keys/2900"])?;
    etcd.put("/keys/0001", b"new", None)?;
    compact(&etcd, REVISION + 3)?;
    let expected = served(&etcd)?;
    assert_eq!((expected.0, expected.1.len()), (REVISION + 3, 200));
    assert_eq!((expected.1[1].create_revision, expected.1[1].version), (3, 3));

    etcd.save(&directory.path().join("compacted.db"))?;
    etcd.ctl(&["defrag"])?;
    etcd.save(&directory.path().join("defragmented.db"))?;
    for name in ["compacted.db", "defragmented.db"] {
        assert_reads(&snapshot::Reader::open(&directory.path().join(name))?, &expected).context(name)?;
    }
    Ok(())
}

#[test]
fn etcd_does_not_start_in_a_members_directory() -> Result<()> {
    if !etcd::is_installed() {
        return Ok(());
    }

    let _machine = lock_machine();
    let directory = TempDir::new()?;
    let dev = Dev::start(&["--controllers="])?;
    let data = directory.path().join("data");
    std::fs::create_dir(&data)?;

    // etcd looks only at the names at the top.
    for entry in std::fs::read_dir(dev.data_dir().join("store"))? {
        let path = entry?.path();
        let name = path.file_name().context("a name")?;
        ensure!(name != "member", "kubeadm would roll this directory back");
        if path.is_file() {
            std::fs::copy(&path, data.join(name))?;
        }
    }

    let error = Etcd::start_on(directory).err().context("etcd has founded a cluster")?;
    ensure!(format!("{error:#}").contains("proxy"), "{error:#}");
    Ok(())
}
