//! The tests that `make test` leaves to `make test-all`: they run whole operational procedures, load the machine, or
//! need Docker, a browser, an emulator or real controllers.

mod backends;
mod backup;
mod backup_faults;
mod certificate_expiry;
mod cluster;
mod compose;
mod coordinated_election;
mod corruption;
mod ctl_faults;
mod dependencies;
mod deployments;
mod differential;
mod drills;
mod etcdctl;
mod failover;
mod fairness;
mod histories;
mod ip_families;
mod membership;
mod memory;
mod migration;
mod prefixes;
mod recovery;
mod reencrypt;
mod replacing_cas;
mod resource_limits;
mod revoking;
mod runbooks;
mod torture;
mod undo;
mod undo_controllers;
mod undo_reading;
mod undo_safety;
mod unknown_entries;
mod upgrades;
