//! The end-to-end tests, with real processes and real clients. They form one executable so that the client libraries
//! are instantiated and linked only once. `.config/nextest.toml` controls their concurrency.

mod admission;
mod alpha_apis;
mod audit;
mod authorization;
mod clients;
mod compose_scripts;
mod debugging;
mod dev;
mod encryption;
mod etcd_data;
mod failover;
mod figures;
mod informers;
mod installers;
mod kubectl;
mod kubernetes_versions;
mod long;
mod oracle;
mod profiles;
mod readme;
mod revocation;
mod snapshot_copy;
mod snapshot_save;
mod startup;
mod status_page;
mod stored_keys;
mod trust;
