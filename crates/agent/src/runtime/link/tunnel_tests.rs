//! Tests with two tunnels on the loopback network and a listener that simulates the engine.

use backlot_standard::link::{LinkRole, Topology};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::signature::{Ed25519KeyPair, KeyPair as _};

use super::*;

struct End {
    routes: watch::Sender<Routes>,
    last_error: watch::Sender<Option<String>>,
    api: u16,
}

fn rotate(routes: &mut Routes, period: u8) {
    let public = |it| {
        BASE64.encode(
            Ed25519KeyPair::from_seed_unchecked(&[it; 32])
                .unwrap()
                .public_key(),
        )
    };
    routes.key = BASE64.encode([period; 32]);
    routes.view.trusted = (period - 1..=period + 1).map(public).collect();
}

fn end(ports: &[u16], change: impl FnOnce(&mut Routes)) -> End {
    let mut routes = Routes::default();
    rotate(&mut routes, 5);
    change(&mut routes);
    let (routes, last_error) = (watch::Sender::new(routes), watch::Sender::new(None));
    let starts = |api: &u16| {
        start(
            (Ipv4Addr::LOCALHOST, *api).into(),
            ports.to_vec(),
            routes.subscribe(),
            last_error.clone(),
        )
        .is_ok()
    };
    let api = (17_000..18_000).step_by(8).find(starts).unwrap();
    End {
        routes,
        last_error,
        api,
    }
}

async fn pair() -> (TcpListener, End, End) {
    let engine = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let writer = end(&[engine.local_addr().unwrap().port()], |it| {
        (it.cluster_uid, it.own, it.leader) = ("east".to_owned(), 258, Some(258));
        it.view.link.serves = true;
    });
    let mirror = end(&[1], |it| {
        (it.view.peer, it.view.link.role) = ("east".to_owned(), LinkRole::Mirror);
        it.view.addresses = vec![
            "127.0.0.1:1".to_owned(),
            format!("127.0.0.1:{}", writer.api + 2),
        ];
    });
    (engine, writer, mirror)
}

/// Connects through the tunnel and returns both ends, or `None` if the connection is rejected.
async fn connect(
    engine: &TcpListener,
    mirror: &End,
    to: Ipv4Addr,
) -> Option<(TcpStream, TcpStream)> {
    let mut client = TcpStream::connect((to, mirror.api + 3)).await.unwrap();
    let (mut server, from) = tokio::select! {
        accepted = engine.accept() => accepted.unwrap(),
        _ = client.read_u8() => return None,
    };
    server.write_u8(42).await.unwrap();
    assert_eq!(
        (client.read_u8().await.unwrap(), from.ip()),
        (42, FROM_PEER.into())
    );
    Some((client, server))
}

#[tokio::test]
async fn only_the_peer_connects_and_only_to_the_requested_member() {
    let (engine, _writer, mirror) = pair().await;
    assert!(
        connect(&engine, &mirror, [127, 1, 1, 2].into())
            .await
            .is_some()
    );
    assert!(
        connect(&engine, &mirror, [127, 1, 1, 3].into())
            .await
            .is_none()
    );
    assert!(
        connect(&engine, &mirror, Ipv4Addr::LOCALHOST)
            .await
            .is_none()
    );
    let good = mirror.routes.borrow().clone();
    let spoils: [fn(&mut Routes); 3] = [
        |it| it.key = BASE64.encode([9; 32]),
        |it| drop(it.view.trusted.remove(1)),
        |it| it.view.peer = "north".to_owned(),
    ];
    for spoil in spoils {
        mirror.routes.send_replace(good.clone());
        assert!(
            connect(&engine, &mirror, TO_LEADER).await.is_some()
                && mirror.last_error.borrow().is_none()
        );
        mirror.routes.send_modify(spoil);
        assert!(
            connect(&engine, &mirror, TO_LEADER).await.is_none()
                && mirror.last_error.borrow().is_some()
        );
    }
}

#[tokio::test]
async fn a_connection_closes_when_grant_key_leader_or_role_changes() {
    let ends: [fn(&mut Routes); 4] = [
        |it| it.view.link.serves = false,
        |it| {
            if it.view.link.serves {
                rotate(it, 8);
            }
        },
        |it| it.leader = Some(1),
        |it| it.view.link.role = LinkRole::Writer,
    ];
    for end in ends {
        let (engine, writer, mirror) = pair().await;
        writer.routes.send_modify(|it| rotate(it, 6));
        let (mut client, _server) = connect(&engine, &mirror, TO_LEADER).await.unwrap();
        writer.routes.send_modify(end);
        mirror.routes.send_modify(end);
        assert!(
            timeout(SETUP_TIMEOUT * 4, client.read_u8())
                .await
                .unwrap()
                .is_err()
        );
        assert!(connect(&engine, &mirror, TO_LEADER).await.is_none());
    }
}

#[tokio::test]
async fn peers_reach_each_other_only_on_declared_ports() {
    let engine = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let ports = [1, engine.local_addr().unwrap().port(), 1];
    let mut ends = [2, 3].map(|count| {
        end(&ports[..count], |it| {
            (it.view.link.family, it.view.link.serves, it.leader) = (Topology::Peer, true, Some(0));
        })
    });
    let endpoints = [1, 0].map(|it| format!("127.0.0.1:{}", ends[it].api + 2));
    for (end, endpoint) in ends.iter_mut().zip(endpoints) {
        end.routes
            .send_modify(|it| it.view.addresses = vec![endpoint]);
        assert!(connect(&engine, end, TO_LEADER).await.is_none());
        end.api += 1;
        assert!(connect(&engine, end, TO_LEADER).await.is_some());
    }
    ends[1].api += 1;
    assert!(connect(&engine, &ends[1], TO_LEADER).await.is_none());
    ends[0].routes.send_modify(|it| it.view.link.serves = false);
    assert!(connect(&engine, &ends[0], TO_LEADER).await.is_none());
}
