//! A load generator for any Kubernetes API server, given a kubeconfig. A run parses the arguments, connects over
//! HTTP/2, executes a paced scenario, measures the servers' resource usage and prints a report.

pub mod args;
pub mod client;
pub mod client_ca;
pub mod counters;
pub mod events;
pub mod fairness;
pub mod fanout;
pub mod flood;
pub mod kubeconfig;
pub mod kubelets;
pub mod lease;
pub mod meter;
pub mod objects;
pub mod pace;
pub mod plot;
pub mod protobuf;
pub mod report;
pub mod row;
pub mod run;
pub mod scenario;
pub mod traffic;
pub mod usage;
pub mod watch;
pub mod workloads;
