//! A replica that is not the leader forwards its connections to the leader (ADR 82).
//!
//! Tunnels, sessions and watch revisions exist in one process. Forwarding at the TCP level keeps
//! them there and preserves client certificates, while every replica is a ready Service endpoint.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::connections::{Connections, Evict};
use crate::https;

/// Maximum number of forwarded connections per port. The leader sees only this replica's address,
/// so this replica must be the first to close a connection.
const MAX_CONNECTIONS: usize = https::MAX_CONNECTIONS / 2;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a client may leave the leader's data unread.
const WRITE_TIMEOUT: Duration = Duration::from_mins(1);

/// Forwards the connections of `listener` to `port` at the host of `leader`, which is an
/// `address:port`. While no leader is known, new connections wait in the listen queue. Forwarded
/// connections are closed when the leader changes or this future is dropped.
pub async fn forward(
    listener: &TcpListener,
    port: u16,
    mut leader: watch::Receiver<Option<String>>,
) -> Infallible {
    let (mut connections, mut connected_to) = (
        Connections::new(MAX_CONNECTIONS, Evict::Newest),
        None::<IpAddr>,
    );
    loop {
        let address = leader
            .borrow_and_update()
            .as_ref()
            .and_then(|it| it.parse().ok());
        let host = address.as_ref().map(SocketAddr::ip);
        // One failed probe of the leader is no reason to close the tunnels.
        if host.is_some() && host != connected_to {
            (connections, connected_to) = (Connections::new(MAX_CONNECTIONS, Evict::Newest), host);
        }
        tokio::select! {
            Ok(()) = leader.changed() => {}
            accepted = listener.accept(), if host.is_some() => match (accepted, host) {
                (Ok((stream, client)), Some(host)) => {
                    connections.spawn(client.ip(), relay(stream, SocketAddr::new(host, port)));
                }
                // Back off, because the process has probably run out of file descriptors.
                _ => sleep(Duration::from_millis(100)).await,
            },
            else => std::future::pending::<()>().await,
        }
    }
}

/// Ends when the leader closes its connection, so the leader's timeouts also free the slots here.
async fn relay(mut client: TcpStream, leader: SocketAddr) -> std::io::Result<()> {
    let mut upstream = timeout(CONNECT_TIMEOUT, TcpStream::connect(leader)).await??;
    client.set_nodelay(true)?;
    upstream.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_leader, mut to_leader) = upstream.split();
    let requests = async {
        copy(&mut from_client, &mut to_leader).await?;
        to_leader.shutdown().await?;
        std::future::pending().await
    };
    let responses = async {
        let mut buffer = vec![0; 8 << 10];
        while let length @ 1.. = from_leader.read(&mut buffer).await? {
            timeout(WRITE_TIMEOUT, to_client.write_all(&buffer[..length])).await??;
        }
        Ok(())
    };
    tokio::select! {
        failed = requests => failed,
        ended = responses => ended,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_silent_client_does_not_keep_its_slot_after_the_leader_has_closed() {
        let own = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let leader = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(own.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = own.accept().await.unwrap();
        let relaying = tokio::spawn(relay(accepted, leader.local_addr().unwrap()));
        leader.accept().await.unwrap().0.write_u8(1).await.unwrap();
        let ended = timeout(Duration::from_secs(30), relaying).await;
        ended.unwrap().unwrap().unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 1);
    }

    #[tokio::test]
    async fn connections_wait_for_a_leader_and_end_only_when_another_one_takes_over() {
        let own = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(own.local_addr().unwrap()).await.unwrap();
        let (leader, receiver) = watch::channel(None);
        let port = first.local_addr().unwrap().port();
        tokio::spawn(async move { forward(&own, port, receiver).await });

        client.write_u8(1).await.unwrap();
        leader.send_replace(Some("127.0.0.1:8080".to_owned()));
        let (mut upstream, _) = first.accept().await.unwrap();
        assert_eq!(upstream.read_u8().await.unwrap(), 1);

        leader.send_replace(None);
        tokio::task::yield_now().await;
        upstream.write_u8(2).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 2);

        leader.send_replace(Some("127.0.0.2:8080".to_owned()));
        assert!(client.read_u8().await.is_err());
    }
}
