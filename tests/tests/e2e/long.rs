//! The tests that `make test` leaves to `make test-all`: they take minutes, load the whole machine, or need Docker, a
//! browser, an emulator or real controllers.

mod backup;
mod backup_faults;
mod certificate_expiry;
mod cluster;
mod compose;
mod corruption;
mod deployments;
mod failover;
mod fairness;
mod histories;
mod membership;
mod prefixes;
mod recovery;
mod resource_limits;
mod runbooks;
mod torture;
mod undo_controllers;
