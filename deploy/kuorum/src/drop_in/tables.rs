//! The kube-apiserver and etcd flags that have no effect in kuorum. `docs/reference/ignored-flags.md` lists them too.

mod etcd;
mod kube_apiserver;

pub use etcd::ETCD;
pub use kube_apiserver::KUBE_APISERVER;
