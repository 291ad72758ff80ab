//! A snapshot holds no plaintext of a resource that has been re-encrypted, and keeps the rest of its history.

use std::path::Path;

use kuorum_proto::v1;
use kuorum_storage_testing::{Client, delete, put};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::snapshots::{cluster_to_restore, save};
use crate::mvcc::{BLOB_BYTES_MIN, Bounds};
use crate::snapshot::{self, Contents, LocalSnapshot, LogUse};

const CIPHERTEXT: &str = "k8s:enc:aescbc:v1:key1:unreadable";
const SMALL: &str = "/registry/core/secrets/b/small";
const LARGE: &str = "/registry/core/secrets/b/large";
const FIRST: &str = "/registry/core/secrets/a/first";
const LAST: &str = "/registry/core/secrets/z/last";
/// The resource that follows the Secrets, and is not encrypted.
const NEIGHBOR: &str = "/registry/core/serviceaccounts/a/default";
const PLAINTEXT_KEYS: [&str; 5] = [FIRST, LARGE, SMALL, LAST, NEIGHBOR];

/// Returns the first value of `key`, which does not compress.
fn plaintext(key: &str) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(crc32fast::hash(key.as_bytes()).into());
    let bytes = if key == LARGE { BLOB_BYTES_MIN } else { 200 };
    (0..bytes).map(|_| random.random()).collect()
}

/// Returns the keys whose plaintext is anywhere in the file.
fn exposed(file: &Path) -> Vec<&'static str> {
    let bytes = std::fs::read(file).unwrap();
    let is_exposed = |key: &&str| {
        let part = &plaintext(key)[50..80];
        bytes.windows(part.len()).any(|window| window == part)
    };
    PLAINTEXT_KEYS.into_iter().filter(is_exposed).collect()
}

fn value_at(file: &Path, key: &str, revision: u64) -> Vec<u8> {
    let contents = Contents::open(file, file).unwrap();
    let mut range = contents.range(&Bounds::single(key.as_bytes()), revision).unwrap();
    range.next_key().unwrap().unwrap().value.to_vec()
}

/// Starts a member whose table files have the plaintext, and returns the revision at which all of it is current.
async fn start(file: &Path) -> (Cluster, Client, u64) {
    let cluster = Cluster::start(1).await;
    cluster.leader().await;
    let client = Client::new(cluster.front_end());
    let mut puts = vec![put("/registry/core/namespaces/kube-system", ""), put("/registry/core/services/a/a", "")];
    puts.extend(PLAINTEXT_KEYS.map(|key| put(key, plaintext(key))));
    let revision = client.commit(vec![], puts).await.unwrap();

    save(&cluster, "m1", file).await;
    assert_eq!(exposed(file), PLAINTEXT_KEYS);
    (cluster, client, revision)
}

#[tokio::test(start_paused = true)]
async fn neither_the_history_nor_dead_rows_keep_the_plaintext_of_a_reencrypted_resource() {
    let directory = tempfile::tempdir().unwrap();
    let file = &directory.path().join("snapshot");
    let (mut cluster, client, before) = start(file).await;
    let mut revision = 0;
    for op in [delete(FIRST), delete(LAST), delete(NEIGHBOR), put(LARGE, CIPHERTEXT), put(SMALL, CIPHERTEXT)] {
        revision = client.commit(vec![], vec![op]).await.unwrap();
    }

    save(&cluster, "m1", file).await;
    assert_eq!(exposed(file), [NEIGHBOR]);
    assert_eq!(value_at(file, NEIGHBOR, before), plaintext(NEIGHBOR));
    assert!(value_at(file, LARGE, before).starts_with(b"k8s:enc:withheld:"));
    assert_eq!(value_at(file, LARGE, revision), CIPHERTEXT.as_bytes());
    let (_, members) = cluster_to_restore().await;
    assert_eq!(snapshot::restore(file, &members[0]).unwrap().keys, 4);

    let request = v1::RangeRequest { start: SMALL.into(), revision: before, ..Default::default() };
    assert_eq!(client.range(0, request).await.unwrap().1[0].value, plaintext(SMALL), "the member is not changed");

    cluster.operator("m1").compact(v1::CompactRequest { revision }).await.unwrap();
    save(&cluster, "m1", file).await;
    assert!(exposed(file).iter().all(|key| *key == NEIGHBOR), "{:?}", exposed(file));

    cluster.stop("m1").await;
    let data_dir = &cluster.configs["m1"].data_dir;
    let mut offline = LocalSnapshot::of_directory(data_dir, directory.path(), LogUse::Replay).unwrap();
    std::io::copy(&mut offline, &mut std::fs::File::create(file).unwrap()).unwrap();
    assert!(exposed(file).iter().all(|key| *key == NEIGHBOR), "{:?}", exposed(file));
}

#[tokio::test(start_paused = true)]
async fn plaintext_that_is_deleted_without_a_reencryption_can_still_be_recovered() {
    let directory = tempfile::tempdir().unwrap();
    let file = &directory.path().join("snapshot");
    let (cluster, client, before) = start(file).await;

    // An ordinary update encrypts one value, while others stay as they are.
    for op in [delete(FIRST), put(LARGE, CIPHERTEXT)] {
        client.commit(vec![], vec![op]).await.unwrap();
    }
    save(&cluster, "m1", file).await;
    assert_eq!(value_at(file, FIRST, before), plaintext(FIRST));

    // A mistake deletes the last plaintext, and a controller creates one of the objects again.
    for op in [delete(SMALL), delete(LAST), put(SMALL, CIPHERTEXT)] {
        client.commit(vec![], vec![op]).await.unwrap();
    }
    save(&cluster, "m1", file).await;
    for key in [SMALL, LAST] {
        assert_eq!(value_at(file, key, before), plaintext(key));
    }
    cluster.shutdown().await;
}
