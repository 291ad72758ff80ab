//! How writes and reads pass through Raft. [`Proposer`] batches transactions into log entries within the [`Quota`],
//! [`propose`] appends the other commands, and [`Fences`] makes reads linearizable.

mod batching;
mod command;
mod event_room;
mod fair_queue;
mod fence;
mod group_commit;
mod quota;
mod reply;
pub mod requirement;
mod write_gate;

pub use self::command::{propose, propose_at};
pub use self::fence::Fences;
pub use self::group_commit::{Limits, Proposer, Submission, cost};
pub use self::quota::Quota;
pub use self::reply::{Replies, Reply, TxnReply};
pub use self::write_gate::WriteGate;
