//! The end-to-end tests: real processes and real clients. They are one executable because each would be linked and
//! would instantiate the clients separately. `.config/nextest.toml` says which of them may run side by side.

mod admission;
mod audit;
mod authorization;
mod backends;
mod clients;
mod cluster;
mod compose;
mod deployments;
mod dev;
mod encryption;
mod fairness;
mod heal;
mod informers;
mod kubectl;
mod membership;
mod oracle;
mod startup;
mod torture;
