//! What `kuorum ctl` shares with the other commands: the handling of signals, and output that is safe for a terminal.

pub mod signals;
pub mod table;
pub mod terminal;
