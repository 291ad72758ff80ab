//! Reads from a mock that follows etcd, or one of the generations of kine. The end-to-end tests use a real etcd.

use std::assert_matches;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use kuorum_proto::Record;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use super::*;
use crate::Error;
use crate::api::kv_server::{Kv, KvServer};
use crate::api::lease_server::{Lease, LeaseServer};
use crate::api::{
    KeyValue, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse, ResponseHeader,
};

const REVISION: i64 = 5000;
const EXPIRED_LEASE: i64 = 99;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Dialect {
    Etcd,
    /// Lists a directory in the order of revisions, after the row of the start key.
    KineV0_9,
    /// Lists a directory in key order, after the start key without its trailing NUL.
    KineV0_13,
    /// Lists a range, whose end is always a key.
    KineV0_17,
}

const KINES: [Dialect; 3] = [Dialect::KineV0_9, Dialect::KineV0_13, Dialect::KineV0_17];

/// Replaces or changes the response to a page.
type Fault = Box<dyn FnMut(RangeResponse) -> Result<RangeResponse, Status> + Send>;

struct Mock {
    dialect: Dialect,
    /// In key order.
    keys: Vec<KeyValue>,
    fault: Mutex<Fault>,
    lease_requests: AtomicUsize,
}

impl Mock {
    fn select(&self, request: &RangeRequest) -> Vec<KeyValue> {
        let start = &request.key[..];
        let end = &request.range_end[..];
        let mut keys = self.keys.clone();
        if matches!(self.dialect, Dialect::Etcd | Dialect::KineV0_17) {
            let is_open = self.dialect == Dialect::Etcd && end == b"\0";
            keys.retain(|stored| stored.key >= start && (is_open || stored.key < end));
            return keys;
        }

        let mut directory = end.to_vec();
        *directory.last_mut().unwrap() -= 1;
        if !directory.ends_with(b"/") {
            directory.push(b'/');
        }

        keys.retain(|stored| stored.key.starts_with(&directory));
        let start = start.trim_suffix(b"\0");
        if self.dialect == Dialect::KineV0_9 {
            keys.sort_by_key(|stored| stored.mod_revision);
            keys.drain(..keys.iter().position(|stored| stored.key == start).map_or(0, |index| index + 1));
        } else {
            keys.retain(|stored| stored.key > start);
        }
        keys
    }
}

#[tonic::async_trait]
impl Kv for Mock {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let request = request.into_inner();
        if self.dialect != Dialect::Etcd && (request.serializable || request.keys_only) {
            return Err(Status::unimplemented("this option is not implemented by kine"));
        }
        let mut kvs = self.select(&request);

        // Writes continue after the first request.
        let revision = if request.revision == 0 { REVISION } else { REVISION + 1 };
        let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
        let count = kvs.len() as i64;
        if request.count_only {
            return Ok(Response::new(RangeResponse { header, count, ..RangeResponse::default() }));
        }
        assert_eq!(request.revision, REVISION);

        kvs.truncate(request.limit as usize);
        self.fault.lock().unwrap()(RangeResponse { header, kvs, more: count > request.limit, count }).map(Response::new)
    }
}

#[tonic::async_trait]
impl Lease for Mock {
    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        if self.dialect != Dialect::Etcd {
            return Err(Status::unknown("lease time to live is not supported"));
        }
        self.lease_requests.fetch_add(1, Ordering::Relaxed);
        let id = request.into_inner().id;
        let (ttl, granted_ttl) = if [0, EXPIRED_LEASE].contains(&id) { (-1, 0) } else { (5, id * 10) };
        Ok(Response::new(LeaseTimeToLiveResponse { header: None, id, ttl, granted_ttl }))
    }
}

struct Fixture {
    reader: Reader,
    mock: Arc<Mock>,
    _runtime: Runtime,
}

impl Fixture {
    fn new(dialect: Dialect, mut keys: Vec<KeyValue>) -> Self {
        keys.sort_by(|a, b| a.key.cmp(&b.key));
        let mock = Arc::new(Mock {
            dialect,
            keys,
            fault: Mutex::new(Box::new(Ok)),
            lease_requests: 0.into(),
        });

        let runtime = Runtime::new().unwrap();
        let reader = runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let endpoint = Channel::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
            let server = Server::builder().add_service(KvServer::from_arc(mock.clone()));
            let server = server.add_service(LeaseServer::from_arc(mock.clone()));
            tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
            Reader::connect(endpoint.connect().await.unwrap()).await.unwrap()
        });
        Self { reader, mock, _runtime: runtime }
    }

    fn inject(&self, fault: impl FnMut(RangeResponse) -> Result<RangeResponse, Status> + Send + 'static) {
        *self.mock.fault.lock().unwrap() = Box::new(fault);
    }

    fn records(&self, prefix: &str) -> Result<Vec<Record>> {
        self.reader.records(prefix.as_bytes()).collect()
    }

    fn sorted_keys(&self, prefix: &str) -> Vec<Bytes> {
        let mut keys: Vec<_> = self.records(prefix).unwrap().into_iter().map(|record| record.key).collect();
        keys.sort();
        keys
    }
}

fn stored(key: &str, mod_revision: i64, lease: i64) -> KeyValue {
    KeyValue {
        key: key.to_owned().into(),
        value: key.to_owned().into(),
        create_revision: 2,
        mod_revision,
        version: 0,
        lease,
    }
}

/// Enough keys for several pages. Later keys have earlier revisions.
fn pods() -> Vec<KeyValue> {
    (0..300)
        .map(|index| stored(&format!("/registry/pods/{index:03}"), 1000 - index, 0))
        .collect()
}

#[test]
fn every_dialect_yields_the_keys_of_any_prefix() {
    let mut keys = pods();
    keys.extend([stored("/bootstrap/1", 2, 0), stored("/registry/podtemplates/a", 3, 0)]);
    keys.sort_by(|a, b| a.key.cmp(&b.key));

    for dialect in KINES.into_iter().chain([Dialect::Etcd]) {
        let fixture = Fixture::new(dialect, keys.clone());
        assert_eq!((fixture.reader.revision(), fixture.reader.key_count()), (REVISION as u64, 302));
        assert_eq!(fixture.reader.is_kine(), dialect != Dialect::Etcd);

        for prefix in ["", "/", "/registry/pod", "/registry/pods/", "/registry/pods/007", "/none/", "none"] {
            let expected = keys
                .iter()
                .map(|stored| &stored.key)
                .filter(|key| key.starts_with(prefix.as_bytes()));
            assert_eq!(fixture.sorted_keys(prefix), expected.cloned().collect::<Vec<_>>(), "{dialect:?} {prefix}");
        }
    }
}

#[test]
fn only_the_keys_of_kine_itself_are_left_out() {
    let names = ["#first", "/registry/health", "compact_rev_key", "talos:v1"];
    let keys = |dialect| Fixture::new(dialect, names.map(|name| stored(name, 2, 0)).to_vec()).sorted_keys("");
    assert_eq!(keys(Dialect::Etcd), names);
    assert_eq!(keys(Dialect::KineV0_17), ["#first", "talos:v1"]);
}

#[test]
fn a_lease_of_kine_is_its_ttl() {
    for dialect in KINES {
        let records = Fixture::new(dialect, vec![stored("/a", 7, 3660)]).records("").unwrap();
        let key = "/a".into();
        let value = "/a".into();
        assert_eq!(
            records,
            [Record {
                key,
                value,
                create_revision: 2,
                mod_revision: 7,
                version: 1,
                ttl_seconds: 3660
            }]
        );
    }
}

#[test]
fn a_lease_of_etcd_is_looked_up_once() {
    let keys = vec![stored("a", 2, 6), stored("b", 3, 0), stored("c", 4, EXPIRED_LEASE), stored("d", 5, 6)];
    let fixture = Fixture::new(Dialect::Etcd, keys);
    fixture.mock.lease_requests.store(0, Ordering::Relaxed);
    let ttls: Vec<_> = fixture.records("").unwrap().iter().map(|record| record.ttl_seconds).collect();
    assert_eq!(ttls, [60, 0, 1, 60]);
    assert_eq!(fixture.mock.lease_requests.load(Ordering::Relaxed), 2);
}

#[test]
fn pages_shrink_to_the_limit_of_the_server() {
    let fixture = Fixture::new(Dialect::Etcd, pods());
    fixture.inject(|page| {
        if page.kvs.len() > 20 {
            Err(Status::resource_exhausted("too large"))
        } else {
            Ok(page)
        }
    });
    assert_eq!(fixture.records("").unwrap().len(), 300);

    fixture.inject(|_| Err(Status::resource_exhausted("too large")));
    assert_eq!(fixture.records("").unwrap_err().to_string(), "the request failed (ResourceExhausted): too large");
}

#[test]
fn pages_shrink_to_the_limit_of_the_client() {
    // The first page is small, so the second asks for all of the large values.
    let mut keys = pods();
    let value = Bytes::from(vec![7; 3 << 19]);
    keys.truncate(32 + 43);
    keys[32..].iter_mut().for_each(|stored| stored.value = value.clone());
    let records = Fixture::new(Dialect::Etcd, keys).records("").unwrap();
    assert_eq!(records.iter().filter(|record| record.value == value).count(), 43);
}

#[test]
fn a_page_is_retried_during_an_election() {
    let fixture = Fixture::new(Dialect::Etcd, pods());
    let mut failure = Some("etcdserver: leader changed");
    fixture.inject(move |page| failure.take().map_or(Ok(page), |message| Err(Status::unavailable(message))));
    assert_eq!(fixture.records("").unwrap().len(), 300);
}

#[test]
fn a_compaction_ends_the_records() {
    let fixture = Fixture::new(Dialect::KineV0_17, pods());
    let mut records = fixture.reader.records(b"");
    assert!(records.next().unwrap().is_ok());
    fixture.inject(|_| Err(Status::out_of_range("etcdserver: mvcc: required revision has been compacted")));
    assert_matches!(records.find(Result::is_err), Some(Err(Error::Compacted(5000))));
    assert!(records.next().is_none());
}

#[test]
fn wrong_paging_neither_loses_keys_nor_loops() {
    let faults: [fn(RangeResponse) -> RangeResponse; 3] = [
        |page| RangeResponse { more: false, ..page },
        |page| RangeResponse { kvs: Vec::new(), ..page },
        |page| RangeResponse { kvs: pods()[..50].to_vec(), ..page },
    ];
    for fault in faults {
        let fixture = Fixture::new(Dialect::Etcd, pods());
        fixture.inject(move |page| Ok(fault(page)));
        assert_matches!(fixture.records(""), Err(Error::Inconsistent(_)));
    }
}
