// How a standby connects to its leader, and how it is disconnected.

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	replicationUser = "replication"
	linkUser        = "backlot-link"

	upstreamFile = "upstream.conf"
	passFile     = "passfile"
	// receivedFile holds the last flush position before a fence. It only shortens WAL scans.
	receivedFile = "received"

	// leadsMarker starts upstreamFile on a standby that leads for a link.
	leadsMarker = "# leads\n"
	noUpstream  = "primary_conninfo = ''\nsync_replication_slots = off\n"
	// An election waits for replay, so queries must not delay it.
	fencedConfig = noUpstream + "max_standby_streaming_delay = 0\nmax_standby_archive_delay = 0\n"
)

func upstreamConninfo() string {
	return parseConfig(readOptional(inRunDir(upstreamFile)))["primary_conninfo"]
}

// fence stops the standby from receiving and acknowledging WAL.
func fence(request) (result, error) {
	return result{Changed: true}, disconnect(fencedConfig)
}

// disconnect installs a configuration without an upstream and waits for the receiver to exit.
// It removes the password first, so that a receiver that starts before the reload cannot log in.
func disconnect(config string) error {
	if err := removeAll(inRunDir(passFile)); err != nil {
		return err
	}
	if err := replaceFile(inRunDir(upstreamFile), config); err != nil {
		return err
	}
	srv, err := liveData().server()
	if err != nil {
		return err
	}
	srv.postmaster.signal(syscall.SIGHUP)
	srv.startup().signal(syscall.SIGHUP)
	srv.unblockReplay()
	srv.slotSyncWorker().signal(syscall.SIGTERM) // A promotion would wait for its query.
	receiver := srv.receiver()
	receiver.signal(syscall.SIGTERM)
	if !waitUntil(10*time.Second, func() bool { return readProcess(receiver.pid).title == "" }) {
		return errors.New("the WAL receiver did not exit")
	}
	if receiver.flushed == 0 {
		return nil
	}
	return replaceFile(inRunDir(receivedFile), receiver.flushed.String())
}

// stopReceiver terminates the WAL receiver and keeps the upstream configuration.
func stopReceiver(request) error {
	srv, err := liveData().server()
	srv.receiver().signal(syscall.SIGTERM)
	return err
}

// conninfo is a libpq connection string for the leader. These connections use psql, because
// members authenticate each other by SCRAM channel binding, which lib/pq does not implement.
type conninfo string

func (r request) conninfoAs(user string) conninfo {
	channel := "sslmode=disable channel_binding=disable"
	if r.tls == "Preferred" || r.tls == "Required" {
		channel = "sslmode=require channel_binding=require"
	}
	return conninfo(fmt.Sprintf("host=%s user=%s passfile=%s connect_timeout=2 %s "+
		"keepalives_idle=5 keepalives_interval=2 keepalives_count=3 tcp_user_timeout=10000",
		r.leaderHost, user, inRunDir(passFile), channel))
}

// logins lists the users that may work on the leader, most likely first. Data that came from a
// link's peer has the peer's passwords, of which only the link's is known here.
func (l link) logins() []string {
	switch {
	case l.role == "Mirror":
		return []string{linkUser}
	case l.role == "Seeding":
		return []string{linkUser, replicationUser}
	case l.role == "Fenced" && !l.serves:
		return []string{replicationUser, linkUser}
	}
	return []string{replicationUser}
}

// findLogin contacts the leader only if more than one user is possible.
func (r request) findLogin() conninfo {
	users := r.link.logins()
	if len(users) > 1 && !r.conninfoAs(users[0]).canLogIn() {
		return r.conninfoAs(users[1])
	}
	return r.conninfoAs(users[0])
}

// promotedLeader connects only once the leader accepts writes, unless a link forbids writes.
func (r request) promotedLeader() conninfo {
	if r.link.allowsWrites() {
		return r.findLogin() + " target_session_attrs=read-write"
	}
	return r.findLogin()
}

func (c conninfo) canLogIn() bool {
	_, err := c.replicationCommand("IDENTIFY_SYSTEM")
	return err == nil
}

// replicationCommand returns the columns of the command's only row.
func (c conninfo) replicationCommand(command string) ([]string, error) {
	output, err := (c + " replication=true").sql(command)
	return strings.Split(output, "|"), err
}

func (c conninfo) psqlArguments(statement string) []string {
	return []string{"-XAtqw", "-d", string(c) + " dbname=postgres", "-c", statement}
}

func (c conninfo) sql(statement string) (string, error) {
	output, err := run("psql", c.psqlArguments(statement)...)
	return strings.TrimSpace(output), err
}

func (c conninfo) sqlWithin(timeout time.Duration, statement string) (string, error) {
	return run("timeout", append([]string{timeout.String(), "psql"}, c.psqlArguments(statement)...)...)
}

// upstreamConfig also makes the leader time out: a WAL sender that hangs can block a checkpoint.
func (c conninfo) upstreamConfig() string {
	// These apply to members only. An application's logical replication keeps the defaults.
	const timeouts = "-ctcp_user_timeout=10000 -cwal_sender_timeout=10s -cidle_session_timeout=0"
	// Slot synchronization needs the database.
	return fmt.Sprintf("primary_conninfo = '%s dbname=postgres options=''%s'''\n", c, timeouts)
}

// passfileLine returns "" if the secret does not exist.
func (r request) passfileLine(user, secret string) string {
	password := strings.TrimSpace(readOptional(filepath.Join(r.secrets, secret)))
	if password == "" {
		return ""
	}
	return "*:*:*:" + user + ":" + password + "\n"
}

// writePassfile stores the passwords for the leader. During a rotation it tests which one works.
func writePassfile(req request) error {
	linkLine := req.passfileLine(linkUser, "link/password")
	chosen := req.passfileLine(replicationUser, "replication/current")
	candidate := filepath.Join(os.Getenv("DB_SCRATCH"), "candidate-passfile")
	for _, version := range []string{"next", "previous"} {
		line := req.passfileLine(replicationUser, "replication/"+version)
		if line == "" {
			continue
		}
		if err := replaceFile(candidate, line); err != nil {
			return err
		}
		if (req.conninfoAs(replicationUser) + conninfo(" passfile="+candidate)).canLogIn() {
			chosen = line
			break
		}
	}
	return replaceFile(inRunDir(passFile), linkLine+chosen)
}

func printUpstream(req request) error {
	config := noUpstream
	if req.intent == "follower" {
		config = req.conninfoAs(req.link.logins()[0]).upstreamConfig()
	}
	_, err := fmt.Print(config)
	return err
}

func printLeaderConninfo(req request) error {
	_, err := fmt.Println(req.promotedLeader())
	return err
}
