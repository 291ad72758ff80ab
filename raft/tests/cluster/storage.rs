//! openraft's storage suite, on the log and the state machine that the other tests rely on.

use kuorum_raft_testing::{MemoryLog, MemoryMachine, suite};

#[tokio::test(start_paused = true)]
async fn memory_passes() {
    kuorum_raft::threads::confine_to_this_thread();
    suite::run(|_| (Box::new(MemoryLog::default()), Box::new(MemoryMachine::default())))
        .await
        .unwrap();
}
