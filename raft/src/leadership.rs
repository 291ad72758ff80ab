//! Changes the leader sooner than an election timeout would: after its crash, when its disk stalls, or on request.

pub(crate) mod disk_stall;
pub(crate) mod failover;
