//! Makes HTTP/2 connections take turns while the CPU is short.
//!
//! A request waits for its own turn only once it is decoded and authenticated, and an event is sent without any. If
//! thousands of connections read or write at once, the run queue grows to hundreds of milliseconds, which also delays
//! the critical requests. A connection that waits costs nothing, and then reads and writes more in one system call.

use std::pin::Pin;
use std::task::Poll;

use futures_util::{pending, poll};
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::connection_priority::ConnectionPriority;
use kuorum_apiserver_overload::cpu::CpuQueues;

use super::Drain;

/// Runs `connection`, with a turn before each poll that needs one.
pub async fn take_turns<F: Future>(
    cpu: &CpuQueues,
    client: &ClientConnection,
    drain: &Drain,
    mut connection: Pin<&mut F>,
) -> F::Output {
    loop {
        if cpu.is_short() && !is_exempt(client, drain) {
            tokio::select! {
                biased;
                // The heartbeat has had a turn of its own. A second wait among all connections could time it out.
                () = client.heartbeat_answered.notified() => {}
                () = cpu.take_connection_turn(client.address) => {}
            }
        }
        if let Poll::Ready(output) = poll!(connection.as_mut()) {
            return output;
        }

        // The connection has arranged to wake this task.
        pending!();
    }
}

fn is_exempt(client: &ClientConnection, drain: &Drain) -> bool {
    match client.highest_priority.get() {
        ConnectionPriority::Critical => true,
        // Only the first request shows whether the client is an administrator.
        ConnectionPriority::Unknown => true,
        // A drain spreads the clients' handshakes over time. A wait would bunch them together again.
        ConnectionPriority::Ordinary => drain.has_begun(),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::time::Duration;

    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use kuorum_apiserver_overload::priority::Priority;
    use tokio::task::JoinHandle;

    use super::*;

    const CROWD: u16 = 2000;

    /// Returns a connection that has carried requests of these priorities.
    fn client(port: u16, priorities: &[Priority]) -> ClientConnection {
        let client = ClientConnection::new(([192, 0, 2, 1], port).into(), Vec::new());
        for &priority in priorities {
            client.highest_priority.raise(priority.into());
        }
        client
    }

    /// Starts a connection that ends in its first poll.
    fn connect(cpu: &Arc<CpuQueues>, client: ClientConnection, drain: Drain) -> JoinHandle<()> {
        let cpu = cpu.clone();
        tokio::spawn(async move { take_turns(&cpu, &client, &drain, pin!(async {})).await })
    }

    /// Returns whether a connection ends before most of a crowd that came earlier.
    async fn overtakes(latecomer: ClientConnection, drain: Drain) -> bool {
        let cpu = Arc::new(CpuQueues::new(1));
        cpu.record_delay(Duration::from_secs(1));
        let crowd: Vec<_> = (0..CROWD)
            .map(|port| connect(&cpu, client(port, &[Priority::System]), Drain::default()))
            .collect();
        connect(&cpu, latecomer, drain).await.unwrap();

        let ended = crowd.iter().filter(|connection| connection.is_finished()).count();
        assert!(join_all(crowd).await.iter().all(Result::is_ok));
        ended < usize::from(CROWD / 2)
    }

    #[tokio::test(start_paused = true)]
    async fn new_connections_and_those_with_a_critical_request_overtake_others() {
        assert!(overtakes(client(CROWD, &[]), Drain::default()).await);
        assert!(overtakes(client(CROWD, &[Priority::Critical, Priority::System]), Drain::default()).await);
        assert!(!overtakes(client(CROWD, &[Priority::Workload]), Drain::default()).await);
        assert!(!overtakes(client(CROWD, &[Priority::Heartbeat, Priority::System]), Drain::default()).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_is_being_drained_overtakes_others() {
        let drain = Drain::default();
        drain.finish();
        assert!(overtakes(client(CROWD, &[Priority::Workload]), drain).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_with_the_response_to_a_heartbeat_overtakes_others() {
        let kubelet = client(CROWD, &[Priority::Heartbeat]);
        kubelet.heartbeat_answered.notify_one();
        assert!(overtakes(kubelet, Drain::default()).await);
    }

    #[test]
    fn no_turn_is_taken_while_the_cpu_is_not_short() {
        let cpu = CpuQueues::new(1);
        let client = ClientConnection::new(([192, 0, 2, 1], 1).into(), Vec::new());
        client.highest_priority.raise(ConnectionPriority::Ordinary);

        // Without a runtime, taking a turn would panic.
        let output = take_turns(&cpu, &client, &Drain::default(), pin!(async { 7 })).now_or_never();
        assert_eq!(output, Some(7));
    }
}
