//! A TLS client stream that is read line by line, and holds no buffer while it waits.
//!
//! The operator has an idle connection to every member. With `tokio-rustls`, their read buffers
//! would be the largest part of its memory, so this module uses the unbuffered API of `rustls`.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::unbuffered::{ConnectionState, UnbufferedStatus};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

/// Room for the largest TLS record (RFC 8446 §5.2), in bytes.
const MAX_RECORD_BYTES: usize = (1 << 14) + 256 + 5;
/// Maximum size of a handshake message that spans several records, in bytes.
const MAX_HANDSHAKE_BYTES: usize = 1 << 17;

/// Why a stream cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error("a line in the agent's status stream is too long")]
    TooLong,
    #[error("the member's agent closed its status stream")]
    Closed,
}

/// What the TLS connection needs next.
#[derive(PartialEq)]
enum Need {
    /// It has more to process.
    Nothing,
    /// More records of the handshake.
    Handshake,
    /// The handshake is complete, and all received records were processed.
    Data,
}

/// A connection that has sent one request.
pub(super) struct LineStream {
    tcp: TcpStream,
    tls: UnbufferedClientConnection,
    /// Received bytes that are not decrypted yet.
    incoming: Vec<u8>,
    /// Decrypted bytes that were not returned yet.
    plaintext: Vec<u8>,
}

impl LineStream {
    /// Completes the TLS handshake and sends `request`, which must fit into one record.
    pub(super) async fn open(
        tcp: TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        request: &[u8],
    ) -> Result<Self, StreamError> {
        let mut stream = Self {
            tcp,
            tls: UnbufferedClientConnection::new(config, name)?,
            incoming: vec![],
            plaintext: vec![],
        };
        loop {
            match stream.process(request).await? {
                Need::Nothing => {}
                Need::Handshake => stream.receive().await?,
                Need::Data => return Ok(stream),
            }
        }
    }

    /// Reads the next line of at most `max_bytes`, including its terminator.
    pub(super) async fn next_line(&mut self, max_bytes: usize) -> Result<Vec<u8>, StreamError> {
        let mut searched = 0;
        loop {
            let end = self.plaintext[searched..]
                .iter()
                .position(|it| *it == b'\n');
            searched = end.map_or(self.plaintext.len(), |end| searched + end);
            if searched >= max_bytes {
                return Err(StreamError::TooLong);
            }
            if end.is_some() {
                let rest = self.plaintext.split_off(searched + 1);
                return Ok(std::mem::replace(&mut self.plaintext, rest));
            }
            if self.process(&[]).await? != Need::Nothing {
                self.receive().await?;
            }
        }
    }

    /// Advances the TLS connection by one step. Sends `request` if the step returns [`Need::Data`].
    async fn process(&mut self, request: &[u8]) -> Result<Need, StreamError> {
        let mut outgoing = vec![];
        let UnbufferedStatus { mut discard, state } =
            self.tls.process_tls_records(&mut self.incoming);
        let need = match state? {
            ConnectionState::ReadTraffic(mut records) => {
                while let Some(record) = records.next_record().transpose()? {
                    discard += record.discard;
                    self.plaintext.extend(record.payload);
                }
                Need::Nothing
            }
            ConnectionState::EncodeTlsData(mut data) => {
                outgoing = encode(|buffer| data.encode(buffer).map_err(io::Error::other))?;
                Need::Nothing
            }
            ConnectionState::TransmitTlsData(data) => {
                // Each record was sent when it was encoded.
                data.done();
                Need::Nothing
            }
            ConnectionState::BlockedHandshake => Need::Handshake,
            ConnectionState::WriteTraffic(_) if request.is_empty() => Need::Data,
            ConnectionState::WriteTraffic(mut writer) => {
                outgoing = encode(|it| writer.encrypt(request, it).map_err(io::Error::other))?;
                Need::Data
            }
            _ => return Err(StreamError::Closed),
        };
        self.incoming.drain(..discard);
        self.tcp.write_all(&outgoing).await?;
        Ok(need)
    }

    /// Waits for bytes from the network. Allocates a buffer only after they have arrived.
    async fn receive(&mut self) -> Result<(), StreamError> {
        if self.incoming.len() > MAX_HANDSHAKE_BYTES {
            return Err(StreamError::TooLong);
        }
        loop {
            self.incoming.shrink_to_fit();
            self.tcp.readable().await?;
            self.incoming.reserve(4096);
            match self.tcp.try_read_buf(&mut self.incoming) {
                // A killed agent sends no TLS `close_notify`.
                Ok(0) => return Err(StreamError::Closed),
                Ok(_) => break,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error.into()),
            }
        }
        // An agent that sends without a pause must not occupy a thread.
        tokio::task::consume_budget().await;
        Ok(())
    }
}

/// Returns the record that `write` puts into a buffer.
fn encode(write: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> io::Result<Vec<u8>> {
    let mut buffer = [0; MAX_RECORD_BYTES];
    let length = write(&mut buffer)?;
    Ok(buffer[..length].to_vec())
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;
    use tokio_rustls::server::TlsStream;

    use super::*;

    /// Connects to a server whose certificate is valid for `agent`.
    async fn connect(
        name: &'static str,
    ) -> Result<(LineStream, TlsStream<TcpStream>), StreamError> {
        let issued = rcgen::generate_simple_self_signed(["agent".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
        let server = rustls::ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(vec![issued.cert.der().clone()], key)?;
        let mut roots = rustls::RootCertStore::empty();
        roots.add(issued.cert.der().clone())?;
        let client = ClientConfig::builder().with_root_certificates(roots);
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let tcp = TcpStream::connect(listener.local_addr()?).await?;
        let accept =
            tokio_rustls::TlsAcceptor::from(Arc::new(server)).accept(listener.accept().await?.0);
        let (client, name) = (
            client.with_no_client_auth().into(),
            name.try_into().unwrap(),
        );
        let (client, server) = tokio::join!(LineStream::open(tcp, client, name, b"GET"), accept);
        Ok((client?, server?))
    }

    #[tokio::test]
    async fn lines_are_independent_of_records_and_key_updates() {
        let (mut client, mut server) = connect("agent").await.unwrap();
        let mut request = [0; 3];
        server.read_exact(&mut request).await.unwrap();
        assert_eq!(&request, b"GET");
        let long = format!("{}\n", "x".repeat(40_000));
        for part in ["one\ntw", "o\n", &long] {
            server.write_all(part.as_bytes()).await.unwrap();
            server.get_mut().1.refresh_traffic_keys().unwrap();
        }
        server.flush().await.unwrap();
        for line in ["one\n", "two\n", &long] {
            assert_eq!(client.next_line(long.len()).await.unwrap(), line.as_bytes());
        }
        let idle = tokio::time::timeout(std::time::Duration::from_millis(50), client.next_line(9));
        assert!(idle.await.is_err());
        assert_eq!(client.incoming.capacity() + client.plaintext.capacity(), 0);
        server.shutdown().await.unwrap();
        assert!(matches!(
            client.next_line(9).await,
            Err(StreamError::Closed)
        ));
    }

    #[tokio::test]
    async fn a_wrong_name_and_a_long_line_are_rejected() {
        assert!(matches!(connect("other").await, Err(StreamError::Tls(_))));
        let (mut client, mut server) = connect("agent").await.unwrap();
        server.write_all(b"123456789\n").await.unwrap();
        assert!(matches!(
            client.next_line(9).await,
            Err(StreamError::TooLong)
        ));
    }
}
