//! Lists and aborts TCP connections with `sock_diag(7)`, as `ss --kill` does.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_sock_diag::inet::nlas::Nla;
use netlink_packet_sock_diag::inet::{
    ExtensionFlags, InetRequest, InetResponse, SocketId, StateFlags,
};
use netlink_packet_sock_diag::{
    AF_INET, AF_INET6, IPPROTO_TCP, SOCK_DESTROY, SOCK_DIAG_BY_FAMILY, SockDiagMessage,
    TCP_ESTABLISHED,
};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};

/// A TCP connection that is established or in its handshake.
pub struct Connection {
    id: SocketId,
    /// Traffic statistics of the connection. `None` during the TCP handshake.
    pub activity: Option<Activity>,
}

/// Traffic statistics of an established TCP connection, which show whether its peer is alive.
pub struct Activity {
    /// When the kernel reported these connection statistics.
    pub observed: Instant,
    /// Time since the last data from the peer, or else since the handshake.
    pub silence: Duration,
    /// Whether the peer has sent any data.
    pub has_received: bool,
    /// Consecutive retransmission timeouts.
    pub retransmissions: u8,
}

impl Connection {
    fn from_response(response: &InetResponse) -> Self {
        let activity = response.nlas.iter().find_map(|attribute| match attribute {
            Nla::TcpInfo(info) if response.header.state == TCP_ESTABLISHED => Some(Activity {
                observed: Instant::now(),
                silence: Duration::from_millis(info.last_data_recv.into()),
                has_received: info.bytes_received > 0,
                retransmissions: info.retransmits,
            }),
            _ => None,
        });
        Self {
            id: response.header.socket_id.clone(),
            activity,
        }
    }

    /// The client's address.
    pub fn local(&self) -> SocketAddr {
        (self.id.source_address.to_canonical(), self.id.source_port).into()
    }

    /// The remote address. An IPv4-mapped address, as the JVM uses, is returned as IPv4.
    pub fn peer(&self) -> SocketAddr {
        (
            self.id.destination_address.to_canonical(),
            self.id.destination_port,
        )
            .into()
    }

    /// The kernel's unique identifier of the socket.
    pub fn cookie(&self) -> [u8; 8] {
        self.id.cookie
    }
}

/// The sockets of one network namespace.
pub struct SocketTable(Socket);

impl SocketTable {
    /// Moves the calling thread into the network namespace and opens its socket table.
    ///
    /// # Errors
    ///
    /// Fails without `CAP_SYS_ADMIN`, or if the namespace or a netlink socket cannot be opened.
    pub fn enter(namespace: &Path) -> Result<Self> {
        setns(File::open(namespace)?, CloneFlags::CLONE_NEWNET)?;
        Ok(Self(Socket::new(NETLINK_SOCK_DIAG)?))
    }

    /// Lists the IPv4 and IPv6 connections.
    ///
    /// # Errors
    ///
    /// Fails if a netlink request fails.
    pub fn connections(&self) -> Result<Vec<Connection>> {
        let list = |any| self.request(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, any);
        let mut connections = list(SocketId::new_v4())?;
        connections.extend(list(SocketId::new_v6())?);
        Ok(connections)
    }

    /// Aborts a connection. The socket's owner receives `ECONNABORTED`.
    ///
    /// # Errors
    ///
    /// Fails without `CAP_NET_ADMIN` or kernel support. An already closed socket is not an error.
    pub fn abort(&self, connection: &Connection) -> Result<()> {
        self.request(SOCK_DESTROY, NLM_F_ACK, connection.id.clone())
            .map(drop)
    }

    fn request(&self, kind: u16, flags: u16, socket_id: SocketId) -> Result<Vec<Connection>> {
        let request = SockDiagMessage::InetRequest(InetRequest {
            family: if socket_id.source_address.is_ipv4() {
                AF_INET
            } else {
                AF_INET6
            },
            protocol: IPPROTO_TCP,
            extensions: ExtensionFlags::INFO,
            states: StateFlags::ESTABLISHED | StateFlags::SYN_SENT,
            socket_id,
        });
        let mut message =
            NetlinkMessage::<SockDiagMessage>::new(NetlinkHeader::default(), request.into());
        message.finalize();
        message.header.message_type = kind;
        message.header.flags = NLM_F_REQUEST | flags;
        let mut bytes = vec![0; message.buffer_len()];
        message.serialize(&mut bytes);
        self.0.send(&bytes, 0)?;
        self.read_response()
    }

    fn read_response(&self) -> Result<Vec<Connection>> {
        let mut connections = Vec::new();
        loop {
            let (datagram, _) = self.0.recv_from_full()?;
            let mut offset = 0;
            while offset < datagram.len() {
                let message = NetlinkMessage::deserialize(&datagram[offset..])?;
                offset += usize::try_from(message.header.length)?;
                match message.payload {
                    NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(response)) => {
                        connections.push(Connection::from_response(&response));
                    }
                    NetlinkPayload::Error(error) if error.code.is_some() => {
                        return match Errno::from_raw(-error.raw_code()) {
                            // The socket was closed in the meantime.
                            Errno::ENOENT | Errno::ESTALE => Ok(connections),
                            other => Err(other.into()),
                        };
                    }
                    _ => return Ok(connections),
                }
            }
        }
    }
}

/// Aborts a loopback connection of this process, to prove that the kernel supports and permits it.
///
/// # Errors
///
/// Fails if the test connection cannot be opened, listed or aborted.
pub fn self_test(namespace: &Path) -> Result<()> {
    let table = SocketTable::enter(namespace)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let client = TcpStream::connect(address)?;
    let connections = table.connections()?;
    let own = connections
        .iter()
        .find(|it| it.peer() == address && it.activity.is_some());
    table.abort(own.context(
        "startup self-test failed: the kernel's socket list does not include the test \
         connection",
    )?)?;
    ensure!(
        client.take_error()?.is_some(),
        "startup self-test failed: the test connection is still open after it was aborted"
    );
    Ok(())
}
