// The server's processes, as /proc shows them.

package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Clients choose the start of their title (user and database), but the server appends their
// address. The patterns are anchored at both ends so that a client cannot match the wrong one.
var (
	startupTitle = regexp.MustCompile(
		`^startup (?:recovering|waiting for) ([0-9A-F]{24})( waiting)?$`)
	receiverTitle = regexp.MustCompile(
		`^walreceiver(?: streaming ([0-9A-F/]+)| restarting at [0-9A-F/]+| idle)?$`)
	clientTitle = regexp.MustCompile(`(?s)^.* [0-9a-f.:]+\(\d+\) (.*)$`)
)

type process struct {
	pid, parent int
	state       string // R is runnable, T is stopped
	title       string // without the prefix "postgres: CLUSTER_NAME: "
}

// server is a snapshot of the postmaster and its children.
type server struct {
	postmaster process
	children   []process
}

var errNotRunning = errors.New("PostgreSQL is not running")

// readProcess returns the zero value if the process has exited.
func readProcess(pid int) process {
	stat := readOptional(fmt.Sprintf("/proc/%d/stat", pid))
	_, fields, isPostgres := strings.Cut(stat, " (postgres) ")
	found := process{pid: pid}
	if _, err := fmt.Sscan(fields, &found.state, &found.parent); err != nil || !isPostgres {
		return process{}
	}
	title, _, _ := strings.Cut(readOptional(fmt.Sprintf("/proc/%d/cmdline", pid)), "\x00")
	if parts := strings.SplitN(title, ": ", 3); len(parts) == 3 {
		found.title = strings.TrimSpace(parts[2])
	}
	return found
}

// contextSwitches changes whenever the process starts to wait. It is "" after an exit.
func (p process) contextSwitches() string {
	status := readOptional(fmt.Sprintf("/proc/%d/status", p.pid))
	return parseFields(status)["voluntary_ctxt_switches"]
}

func (d dataDir) postmasterPID() int {
	firstLine, _, _ := strings.Cut(readOptional(d.path("postmaster.pid")), "\n")
	pid, _ := strconv.Atoi(firstLine)
	return pid
}

func (d dataDir) server() (server, error) {
	postmasterPID := d.postmasterPID()
	found := server{postmaster: readProcess(postmasterPID)}
	if found.postmaster.pid == 0 {
		return found, errNotRunning
	}
	entries, err := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			if child := readProcess(pid); child.parent == postmasterPID {
				found.children = append(found.children, child)
			}
		}
	}
	return found, err
}

// signal ignores a process that is absent or has exited. Callers wait for the effect.
func (p process) signal(signal syscall.Signal) {
	if p.pid > 0 {
		_ = syscall.Kill(p.pid, signal)
	}
}

// startupProcess replays WAL. Its pid is 0 until it opens a segment, and after a promotion.
type startupProcess struct {
	process
	segment        string
	blockedByQuery bool
}

func (s server) startup() startupProcess {
	for _, child := range s.children {
		if match := startupTitle.FindStringSubmatch(child.title); match != nil {
			return startupProcess{child, match[1], match[2] != ""}
		}
	}
	return startupProcess{}
}

// receiverProcess is the WAL receiver. Its pid is 0 if there is none.
type receiverProcess struct {
	process
	flushed lsn // 0 until it has flushed new WAL
}

func (s server) receiver() receiverProcess {
	for _, child := range s.children {
		if match := receiverTitle.FindStringSubmatch(child.title); match != nil {
			return receiverProcess{child, parseLSN(match[1])}
		}
	}
	return receiverProcess{}
}

// slotSyncWorker returns the zero value if the standby synchronizes no slots.
func (s server) slotSyncWorker() process {
	for _, child := range s.children {
		if child.title == "slotsync worker" {
			return child
		}
	}
	return process{}
}

// isOverloaded reports whether a lack of CPU time explains why a probe got no response.
func (s server) isOverloaded() bool {
	const crowd = 4
	return s.runnableChildren() >= crowd && s.postmaster.state != "T"
}

func (s server) runnableChildren() int {
	runnable := 0
	for _, child := range s.children {
		if child.state == "R" {
			runnable++
		}
	}
	return runnable
}

// unblockReplay ends the clients' transactions if replay waits for one of them. The startup
// process does not reload max_standby_streaming_delay while it waits.
func (s server) unblockReplay() {
	if !s.startup().blockedByQuery {
		return
	}
	for _, child := range s.children {
		match := clientTitle.FindStringSubmatch(child.title)
		if match != nil && match[1] != "idle" && !strings.HasPrefix(child.title, "walsender ") {
			child.signal(syscall.SIGTERM)
		}
	}
}

// reload returns when the postmaster has read its configuration and signalled all children.
// The postmaster handles a pending reload before it accepts a connection.
func (s server) reload() error {
	const timeout = 25 * time.Second
	deadline := time.Now().Add(timeout)
	s.postmaster.signal(syscall.SIGHUP)
	if !waitUntil(timeout, func() bool { return awaitAccept(deadline) == nil }) {
		return errors.New("PostgreSQL did not reload its configuration")
	}
	return nil
}

// awaitAccept returns when the server has accepted and closed an empty connection. Unlike a login,
// that takes little CPU time and works in every state of the server.
func awaitAccept(deadline time.Time) error {
	conn, err := deadlineDialer{deadline}.Dial("unix", inRunDir(socketFile))
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.(*net.UnixConn).CloseWrite(); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, conn)
	return err
}
