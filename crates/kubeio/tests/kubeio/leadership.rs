//! Leader election: one replica leads, each leader change raises the epoch, and an idle leader
//! makes no writes.

use std::sync::Arc;
use std::time::Duration;

use backlot_kubeio::leadership::{CONFIRM_DEADLINE, Leadership, SeenEpoch};
use backlot_testkit::api_server::{ApiServer, Connection};
use backlot_testkit::fault::{Fault, When};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// Name of the Lease.
const NAME: &str = "backlot-operator";
/// Yields to other tasks per simulated half second. Enough for one exchange over loopback.
const YIELDS: usize = 50;

/// An operator replica that participates in leader election.
struct Replica {
    leadership: Arc<Leadership>,
    connection: Connection,
    seen: SeenEpoch,
    task: JoinHandle<()>,
}

impl Replica {
    /// Starts a replica that does not respond to probes.
    fn start(server: &ApiServer, pod: &str, address: &str) -> Self {
        let connection = server.connect();
        let leases = Api::namespaced(connection.client(), "default");
        let seen = SeenEpoch::default();
        let leadership = Leadership::new(leases, NAME, pod, address.to_owned(), seen.clone());
        let leadership = Arc::new(leadership.unwrap());
        let candidate = Arc::clone(&leadership);
        let task = tokio::spawn(async move { candidate.run().await });
        Self {
            leadership,
            connection,
            seen,
            task,
        }
    }

    /// Starts a replica that responds to probes while the returned task runs.
    async fn reachable(server: &ApiServer, pod: &str) -> (Self, JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let replica = Self::start(server, pod, &address);
        let leadership = Arc::clone(&replica.leadership);
        let endpoint = serve_probes(listener, move |challenge| leadership.prove(challenge));
        (replica, endpoint)
    }

    fn leads(&self) -> Option<u64> {
        self.leadership.epoch()
    }

    /// Injects `fault` into all further Lease requests.
    fn fail_lease_requests(&self, fault: Fault) {
        let leases = When::Matching {
            method: None,
            path: "/leases".to_owned(),
            times: 1_000_000,
        };
        self.connection.inject(leases, fault);
    }
}

/// Serves `GET /leader/CHALLENGE` with the output of `prove`.
fn serve_probes(
    listener: TcpListener,
    prove: impl Fn(&str) -> Option<String> + Send + 'static,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 256];
            let length = stream.read(&mut request).await.unwrap_or(0);
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            let path = request.split(' ').nth(1).unwrap_or_default();
            let challenge = path.trim_start_matches("/leader/");
            let body = prove(challenge).unwrap_or_default();
            let text = format!("HTTP/1.0 200 OK\r\n\r\n{body}");
            let _gone = stream.write_all(text.as_bytes()).await;
        }
    })
}

fn holder(server: &ApiServer) -> String {
    let lease: Lease = server.get("default", NAME).unwrap();
    lease.spec.unwrap().holder_identity.unwrap()
}

/// Advances simulated time without starving the real sockets. The runtime is never idle, so only
/// this function moves the clock.
async fn seconds(count: usize) {
    for _ in 0..2 * count {
        tokio::time::advance(Duration::from_millis(500)).await;
        for turn in 0..YIELDS {
            tokio::task::yield_now().await;
            if turn % 10 == 0 {
                std::thread::sleep(Duration::from_micros(100));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_replica_takes_the_lease_and_writes_no_more() {
    let server = ApiServer::new();
    let first = Replica::start(&server, "a", "127.0.0.1:1");
    seconds(60).await;
    assert!(first.leads().is_some());
    assert_eq!(first.connection.writes().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_standby_takes_over_only_after_probes_keep_failing() {
    let server = ApiServer::new();
    let (first, endpoint) = Replica::reachable(&server, "a").await;
    seconds(5).await;
    let (second, _endpoint) = Replica::reachable(&server, "b").await;
    seconds(40).await;
    let epoch = first.leads();
    assert!(epoch.is_some());
    assert_eq!(second.leads(), None);
    assert_eq!(second.connection.writes(), vec![]);
    endpoint.abort();
    seconds(3).await;
    assert_eq!(second.leads(), None, "took over after a short outage");
    seconds(25).await;
    assert!(second.leads() > epoch);
    // The former leader was only cut off from the standby: it sees the new holder at its next read.
    assert_eq!(first.leads(), None);
    assert!(holder(&server).starts_with("b-"));
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_also_waits_for_the_takeover_delay() {
    let server = ApiServer::new();
    let first = Replica::start(&server, "a", "127.0.0.1:1");
    seconds(2).await;
    let second = Replica::start(&server, "b", "127.0.0.1:2");
    let mut waited = 0;
    while second.leads().is_none() {
        seconds(1).await;
        waited += 1;
        assert!(waited < 40);
    }
    let epoch = second.leads();
    seconds(8).await;
    assert_eq!((first.leads(), second.leads()), (None, epoch));
}

#[tokio::test(start_paused = true)]
async fn partitioned_replicas_back_off_from_deposing_each_other() {
    let server = ApiServer::new();
    let first = Replica::start(&server, "a", "127.0.0.1:1");
    let second = Replica::start(&server, "b", "127.0.0.1:2");
    seconds(120).await;
    let early = first.connection.writes().len() + second.connection.writes().len();
    seconds(240).await;
    let late = first.connection.writes().len() + second.connection.writes().len() - early;
    assert!(
        late <= early / 2 && early > 2,
        "{early} leader changes in two minutes, then {late} in four"
    );
}

#[tokio::test(start_paused = true)]
async fn an_impostor_at_the_leaders_address_fails_the_probe() {
    let server = ApiServer::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let first = Replica::start(&server, "a", &address);
    seconds(2).await;
    let epoch = first.leads();
    // The impostor replays a captured response together with the leader's name.
    let captured = first.leadership.prove("heard").unwrap();
    let name = holder(&server);
    let _impostor = serve_probes(listener, move |_| Some(format!("{name}\n{captured}")));
    first.task.abort();
    let second = Replica::start(&server, "b", "127.0.0.1:2");
    seconds(30).await;
    assert!(second.leads() > epoch);
}

#[tokio::test(start_paused = true)]
async fn a_released_lease_is_acquired_without_delay() {
    let server = ApiServer::new();
    let (first, _endpoint) = Replica::reachable(&server, "a").await;
    seconds(2).await;
    let epoch = first.leads();
    let second = Replica::start(&server, "b", "127.0.0.1:2");
    seconds(2).await;
    first.task.abort();
    first.leadership.release().await;
    assert_eq!(first.leads(), None);
    seconds(6).await;
    assert!(second.leads() > epoch);
}

#[tokio::test(start_paused = true)]
async fn releasing_takes_nothing_from_another_holder() {
    let server = ApiServer::new();
    let _first = Replica::start(&server, "a", "127.0.0.1:1");
    seconds(2).await;
    let second = Replica::start(&server, "b", "127.0.0.1:2");
    second.leadership.release().await;
    assert!(holder(&server).starts_with("a-"));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_process_takes_its_own_pods_lease_at_once_in_a_new_epoch() {
    let server = ApiServer::new();
    let first = Replica::start(&server, "a-1", "127.0.0.1:1");
    seconds(2).await;
    first.task.abort();
    let second = Replica::start(&server, "a-2", "127.0.0.1:1");
    seconds(2).await;
    assert!(second.leads() > first.leads());
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_read_the_lease_pauses_and_goes_on_in_the_same_epoch() {
    let server = ApiServer::new();
    let first = Replica::start(&server, "a", "127.0.0.1:1");
    seconds(2).await;
    let epoch = first.leads();
    assert!(epoch.is_some());
    first.fail_lease_requests(Fault::Unavailable);
    seconds(6).await;
    assert_eq!(first.leads(), epoch, "stepped down after one failed read");
    seconds(20).await;
    assert_eq!(first.leads(), None);
    first.connection.heal();
    seconds(6).await;
    assert_eq!(first.leads(), epoch);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_lease_is_recreated_with_a_higher_epoch() {
    let server = ApiServer::new();
    let first = Replica::start(&server, "a", "127.0.0.1:1");
    seconds(2).await;
    let epoch = first.leads();
    server.delete::<Lease>("default", NAME, None).unwrap();
    // Epochs of a lost Lease follow the real clock.
    std::thread::sleep(Duration::from_millis(1100));
    seconds(6).await;
    assert!(first.leads() > epoch);
}

#[tokio::test(start_paused = true)]
async fn only_one_of_two_concurrent_takeovers_succeeds() {
    let server = ApiServer::new();
    let gone = Replica::start(&server, "a", "127.0.0.1:1");
    seconds(2).await;
    gone.task.abort();
    let (b, _endpoint_b) = Replica::reachable(&server, "b").await;
    let (c, _endpoint_c) = Replica::reachable(&server, "c").await;
    let replicas = [b, c];
    for _ in 0..40 {
        seconds(1).await;
        let leaders = replicas.iter().filter_map(Replica::leads).count();
        assert!(leaders < 2, "two replicas lead at the same time");
    }
    assert_eq!(replicas.iter().filter_map(Replica::leads).count(), 1);
    let writes: usize = replicas
        .iter()
        .map(|replica| {
            replica
                .connection
                .writes()
                .iter()
                .filter(|w| w.changed)
                .count()
        })
        .sum();
    assert_eq!(writes, 1);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_lives_but_is_cut_off_from_the_api_server_is_replaced() {
    let server = ApiServer::new();
    let (first, _endpoint) = Replica::reachable(&server, "a").await;
    seconds(5).await;
    let (second, _other_endpoint) = Replica::reachable(&server, "b").await;
    seconds(10).await;
    let epoch = first.leads();
    assert!(epoch.is_some());
    first.fail_lease_requests(Fault::Unavailable);
    let mut waited = 0;
    while second.leads().is_none() {
        seconds(1).await;
        waited += 1;
        assert!(
            first.leads().is_none() || second.leads().is_none(),
            "replicas that can reach each other must not both lead"
        );
        assert!(waited <= 35, "the standby did not take over");
    }
    assert!(second.leads() > epoch);
    first.connection.heal();
    seconds(10).await;
    assert_eq!(first.leads(), None);
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_reads_hang_stops_before_long_when_another_leads() {
    let server = ApiServer::new();
    let first = Replica::start(&server, "a", "127.0.0.1:1");
    seconds(5).await;
    let second = Replica::start(&server, "b", "127.0.0.1:2");
    seconds(2).await;
    first.fail_lease_requests(Fault::Hang);
    let mut overlap = 0;
    for _ in 0..120 {
        seconds(1).await;
        overlap += u64::from(first.leads().is_some() && second.leads().is_some());
    }
    assert!(
        overlap <= CONFIRM_DEADLINE.as_secs(),
        "{overlap} s of overlap"
    );
    assert_eq!(first.leads(), None);
    assert!(second.leads().is_some());
}

#[tokio::test(start_paused = true)]
async fn the_leader_exceeds_a_reported_epoch_unless_it_is_implausible() {
    let server = ApiServer::new();
    let first = Replica::start(&server, "a", "127.0.0.1:1");
    seconds(2).await;
    let epoch = first.leads().unwrap();
    first.seen.raise(epoch + 1_000_000);
    seconds(6).await;
    assert_eq!(first.leads(), Some(epoch + 1_000_001));
    first.seen.raise(u64::from(u32::MAX));
    seconds(700).await;
    assert_eq!(first.leads(), Some(epoch + 1_000_001));
    first.seen.raise(epoch + 2_000_000);
    seconds(6).await;
    assert_eq!(
        first.leads(),
        Some(epoch + 2_000_001),
        "a plausible epoch must still be accepted"
    );
    assert_eq!(first.connection.writes().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn reported_epochs_cause_at_most_one_increase_in_ten_minutes() {
    let server = ApiServer::new();
    let first = Replica::start(&server, "a", "127.0.0.1:1");
    seconds(2).await;
    for _ in 0..59 {
        first.seen.raise(first.leads().unwrap() + 1);
        seconds(10).await;
    }
    assert_eq!(first.connection.writes().len(), 2);
}
