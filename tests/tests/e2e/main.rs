//! The end-to-end tests, with real processes and real clients. They form one executable so that the client libraries
//! are instantiated and linked only once. `.config/nextest.toml` controls their concurrency.

mod admission;
mod audit;
mod authorization;
mod backends;
mod backup;
mod certificate_expiry;
mod clients;
mod cluster;
mod compose;
mod corruption;
mod deployments;
mod dev;
mod encryption;
mod etcd_data;
mod etcdctl;
mod failover;
mod fairness;
mod histories;
mod informers;
mod installers;
mod kubectl;
mod kubernetes_versions;
mod membership;
mod migration;
mod oracle;
mod prefixes;
mod recovery;
mod resource_limits;
mod runbooks;
mod startup;
mod status_page;
mod torture;
mod undo;
mod unknown_entries;
mod upgrades;
