//! Client for the line protocol. Each connection sends one command and reads one response line.

use std::io::{self, BufRead, BufReader, Error, ErrorKind, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Timeout for connecting, sending and receiving.
const TIMEOUT: Duration = Duration::from_millis(700);

/// Sends `command` to the engine at `address` and returns the response.
pub fn send_command(address: &str, secret: &str, command: &str) -> Result<String, Error> {
    let mut last = Error::new(ErrorKind::NotFound, "the name has no address");
    for socket in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&socket, TIMEOUT) {
            Ok(stream) => return exchange(stream, secret, command),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn exchange(mut stream: TcpStream, secret: &str, command: &str) -> Result<String, Error> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.set_nodelay(true)?;
    stream.write_all(format!("AUTH {secret}\n{command}\n").as_bytes())?;
    let mut lines = BufReader::new(stream).lines();
    let mut next = || {
        lines.next().unwrap_or_else(|| {
            Err(Error::new(
                ErrorKind::UnexpectedEof,
                "the engine closed the connection",
            ))
        })
    };
    let greeting = next()?;
    if greeting != "OK" {
        return Ok(greeting);
    }
    next()
}

/// Reads the password from standard input, because arguments are visible to other processes.
pub fn password() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(line.trim().to_owned())
}
