//! Records and exports a front-end's metrics and traces.

pub mod monitoring;
pub mod traces;
