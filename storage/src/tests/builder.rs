//! Snapshots that are built from records, and read back as records.

use std::assert_matches;
use std::fs;
use std::path::Path;

use kuorum_proto::{Record, v1};
use kuorum_storage_testing::Client;
use kuorum_test_support::wait::until_some;

use super::snapshots::cluster_to_restore;
use crate::engine::Error;
use crate::snapshot::{self, Builder, Contents, RestoreOptions};

fn record(key: &str, mod_revision: u64, ttl_seconds: u64) -> Record {
    Record {
        key: key.to_owned().into(),
        value: format!("value of {key}").into(),
        create_revision: 2,
        mod_revision,
        version: 3,
        ttl_seconds,
    }
}

fn build<'a>(target: &Path, records: impl IntoIterator<Item = &'a Record>) -> Builder {
    let mut builder = Builder::beside(target).unwrap();
    records.into_iter().for_each(|record| builder.put(record).unwrap());
    builder
}

fn entries(directory: &Path) -> usize {
    fs::read_dir(directory).unwrap().count()
}

#[test]
fn saved_records_are_read_back() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("snapshot");
    let records = [record("/b/1", 5, 60), record("/a/2", 90, 0), record("/a/1", 7, 3660), record("/b/1", 6, 0)];
    let info = build(&file, &records).save(40, &file).unwrap();
    assert_eq!((info.revision, info.compact_revision, info.keys), (90, 90, 3));
    assert_eq!(snapshot::status(&file).unwrap(), info);

    let contents = Contents::open(&file, &file).unwrap();
    let read = |prefix: &str| contents.records(prefix.as_bytes()).map(Result::unwrap).collect::<Vec<_>>();
    assert_eq!(read("/a/"), [records[2].clone(), records[1].clone()]);
    assert_eq!(read("")[2..], records[3..]);
    drop(contents);
    assert_eq!(entries(directory.path()), 1, "no temporary file is left");
}

#[test]
fn records_beyond_the_limits_are_rejected_by_key() {
    let large = Record { value: vec![0; 7 << 20].into(), ..record("/large", 5, 0) };
    for bad in [large, record("", 5, 0), record(&"k".repeat(5000), 5, 0), record("/unwritten", 0, 0)] {
        assert_matches!(Builder::check(&bad), Err(Error::Record { key, .. }) if bad.key.starts_with(key.as_bytes()));
    }
}

#[test]
fn a_failed_restore_leaves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("snapshot");
    build(&file, &[record("/a", 5, 0)]).save(5, &file).unwrap();
    let bytes = fs::read(&file).unwrap();
    fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();

    let options = RestoreOptions {
        data_dir: directory.path().join("new/data"),
        name: "m1".into(),
        initial_cluster: [("m1".into(), vec!["http://127.0.0.1:2380".into()])].into(),
        initial_cluster_token: "token".into(),
    };
    let error = snapshot::restore(&file, &options).unwrap_err().to_string();
    assert!(error.contains("is damaged or truncated"), "{error}");
    assert_eq!(entries(directory.path()), 1);
}

#[tokio::test(start_paused = true)]
async fn members_that_are_built_separately_form_a_cluster_whose_keys_expire() {
    let (mut cluster, members) = cluster_to_restore().await;
    let mut records = [record("/k/kept", 7, 0), record("/k/expires", 8, 1), record("/k/later", 9, 3600)];
    for options in members {
        records.rotate_left(1);
        build(&options.data_dir, &records).restore(20, &options).unwrap();
    }
    for name in cluster.names() {
        cluster.launch(&name).await;
    }

    cluster.leader().await;
    let client = Client::new(cluster.front_end());
    let request = v1::RangeRequest {
        start: "/k/".into(),
        end: "/k0".into(),
        linearizable: true,
        ..Default::default()
    };
    let read = async || client.range(1, request.clone()).await.unwrap().1;
    let kvs = until_some("a key expires", async || Some(read().await).filter(|kvs| kvs.len() < 3)).await;
    assert_eq!(kvs.iter().map(|kv| (kv.mod_revision, kv.version)).collect::<Vec<_>>(), [(7, 3), (9, 3)]);

    cluster.assert_same_hash().await;
    cluster.shutdown().await;
}
