// Long-lived connections from a pooler to the primary and to PgBouncer's admin console.

package main

import (
	"database/sql/driver"
	"net"
	"syscall"
	"time"

	"github.com/lib/pq"
)

// session limits each call to its timeout. It is the driver's dialer, to get access to the socket.
type session struct {
	driver.Conn
	socket  net.Conn
	timeout time.Duration
}

func openSession(target string, timeout time.Duration) (s *session, err error) {
	s = &session{timeout: timeout}
	s.Conn, err = pq.DialOpen(s, target)
	return s, err
}

// Dial makes the kernel detect a dead node quickly, so that the timeout can tolerate a busy server.
func (s *session) Dial(network, address string) (_ net.Conn, err error) {
	const tcpUserTimeout, milliseconds = 18, 2500
	dialer := net.Dialer{Timeout: s.timeout, KeepAlive: time.Second}
	dialer.Control = func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { // The option does not apply to a Unix socket.
			_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, milliseconds)
		})
	}
	if s.socket, err = dialer.Dial(network, address); err != nil {
		return nil, err
	}
	return s.socket, s.socket.SetDeadline(time.Now().Add(s.timeout))
}

func (s *session) DialTimeout(network, address string, _ time.Duration) (net.Conn, error) {
	return s.Dial(network, address)
}

func (s *session) query(statement string) ([]row, error) {
	if err := s.socket.SetDeadline(time.Now().Add(s.timeout)); err != nil {
		return nil, err
	}
	return queryRows(s.Conn, statement)
}

func (s *session) exec(statement string) error {
	_, err := s.query(statement)
	return err
}

// awaitMessage returns early if a notification arrives or the connection ends. The next query
// consumes either.
func (s *session) awaitMessage(timeout time.Duration) {
	raw, err := s.socket.(syscall.Conn).SyscallConn()
	if err != nil || s.socket.SetDeadline(time.Now().Add(timeout)) != nil {
		return
	}
	_ = raw.Read(func(fd uintptr) bool {
		_, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
		return err != syscall.EAGAIN
	})
}

type console struct{ *session }

// openConsole needs no password, because PgBouncer runs as the same operating system user.
func openConsole() (console, error) {
	s, err := openSession("user=pgbouncer dbname=pgbouncer host="+runDir, probeTimeout)
	return console{s}, err
}

// disconnect closes the matching rows of SHOW CLIENTS, and the server connections that they use.
func (c console) disconnect(matches func(client row) bool) error {
	clients, err := c.query("show clients")
	for _, client := range clients {
		if client["addr"] != "unix" && matches(client) {
			// PgBouncer returns an error if the client has left.
			if err := c.exec("kill_client " + client["id"]); err != nil && sqlState(err) == "" {
				return err
			}
		}
	}
	return err
}

// hasNoServers reports whether a column of SHOW POOLS is zero for all pools.
func (c console) hasNoServers(column string) bool {
	pools, err := c.query("show pools")
	for _, pool := range pools {
		if pool[column] != "0" {
			return false
		}
	}
	return err == nil
}
