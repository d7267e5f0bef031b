package main

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// follow is done when the standby receives the leader's WAL. It refuses if the member's data
// cannot follow this leader. The agent then calls clone, once the leader permits it.
func follow(req request) (result, error) {
	if req.intent != "follower" {
		return result{}, later("no other member is the leader yet")
	}
	evidence := readOptional(inRunDir(corruptionFile))
	if evidence != "" && (evidence != checksumMessage || leaveForRepair(req)) {
		return result{}, needsClone(req, evidence)
	}
	changed, err := connectToLeader(req)
	if err != nil {
		return result{}, err
	}
	if !waitForStreaming() {
		return result{}, explainMissingStream(req)
	}
	return result{Changed: changed}, discardLeaderState(req)
}

func needsClone(req request, reason string) error {
	return refusal(req.self.id, reason+".", "Save data that only this member has, then rebuild it.")
}

func connectToLeader(req request) (changed bool, err error) {
	if err := writePassfile(req); err != nil {
		return false, err
	}
	config := req.findLogin().upstreamConfig()
	changed = config != readOptional(inRunDir(upstreamFile))
	if changed && upstreamConninfo() != "" {
		// The stream from a previous leader must not be mistaken for the new one.
		if err := disconnect(noUpstream); err != nil {
			return false, err
		}
		return connectToLeader(req)
	}
	return changed, setUpstream(config)
}

func setUpstream(config string) error {
	if err := removeAll(inRunDir(receivedFile)); err != nil {
		return err
	}
	if err := replaceFile(inRunDir(upstreamFile), config); err != nil {
		return err
	}
	srv, err := liveData().server()
	srv.postmaster.signal(syscall.SIGHUP)
	return err
}

// streamWatch decides from successive observations whether the leader accepted the receiver.
type streamWatch struct {
	last  receiverProcess
	since time.Time
}

// isStreaming needs new WAL as proof. An idle leader sends none, so it also accepts a receiver
// that has stayed connected for longer than a rejected one would.
func (w *streamWatch) isStreaming(receiver receiverProcess, now time.Time) bool {
	const longerThanLogin = 4 * time.Second
	if receiver.pid != w.last.pid || receiver.title != w.last.title {
		w.last, w.since = receiver, now
	}
	isConnected := receiver.pid != 0 && receiver.title != "walreceiver idle"
	return receiver.flushed != 0 || isConnected && now.Sub(w.since) > longerThanLogin
}

func waitForStreaming() bool {
	const timeout, eagerPeriod = 5 * time.Second, 500 * time.Millisecond
	// If the standby accepts SQL, this recognizes an idle stream sooner.
	var confirmedBySQL atomic.Bool
	go waitUntil(timeout, func() bool {
		time.Sleep(80 * time.Millisecond)
		if srv, _ := liveData().server(); srv.receiver().pid == 0 {
			return false
		}
		status, _ := query(timeout, "select "+isStreamingSQL+" as streaming")
		confirmedBySQL.Store(status["streaming"] == "true")
		return confirmedBySQL.Load()
	})
	var watch streamWatch
	start := time.Now()
	return waitUntil(timeout, func() bool {
		srv, _ := liveData().server()
		if srv.receiver().pid == 0 && time.Since(start) < eagerPeriod {
			// The first attempt often precedes the leader's slots. This skips the retry delay.
			srv.startup().signal(syscall.SIGHUP)
		}
		return confirmedBySQL.Load() || watch.isStreaming(srv.receiver(), time.Now())
	})
}

// lineage identifies the WAL that a server has.
type lineage struct {
	systemID string
	history  history
	end      position
}

func (w wal) lineage(end position) lineage {
	return lineage{w.systemID, w.history(end.timeline), end}
}

func (l lineage) lastCommon(other lineage) position {
	return lastCommon(l.history.through(l.end), other.history.through(other.end))
}

// leaderState is what the replication protocol reports about the leader and this member's slot.
type leaderState struct {
	lineage
	hasSlot   bool
	slotStart lsn // 0 if the slot was invalidated
}

func readLeader(leader conninfo, slot string) (state leaderState, err error) {
	system, err := leader.replicationCommand("IDENTIFY_SYSTEM")
	if err != nil {
		return state, err
	}
	state.systemID, state.end = system[0], position{parseNumber(system[1]), parseLSN(system[2])}
	if state.end.timeline > 1 {
		file, err := leader.replicationCommand(fmt.Sprint("TIMELINE_HISTORY ", state.end.timeline))
		if err != nil {
			return state, err
		}
		state.history = parseHistory(file[1])
	}
	columns, err := leader.replicationCommand(fmt.Sprintf("READ_REPLICATION_SLOT %q", slot))
	if err != nil {
		return state, err
	}
	state.hasSlot, state.slotStart = columns[0] != "", parseLSN(columns[1])
	return state, nil
}

// obstacle returns why a standby that fails to stream needs other data, or "" if it may not.
// knownHistory is the standby's own history file for the leader's timeline number, if any.
func obstacle(own lineage, knownHistory history, leader leaderState, segmentSize lsn) string {
	slotIsAhead := leader.slotStart/segmentSize > own.end.lsn/segmentSize
	switch {
	case own.systemID != leader.systemID:
		return "its data belongs to a different cluster than the leader's"
	case own.lastCommon(leader.lineage) != own.end:
		return "it has writes that the leader does not have"
	case knownHistory != nil && !reflect.DeepEqual(knownHistory, leader.history):
		// Two promotions can choose one number, and PostgreSQL never fetches a history again.
		return "its timeline history differs from the leader's"
	case leader.hasSlot && (leader.slotStart == 0 || slotIsAhead):
		return walRemoved
	}
	return ""
}

const walRemoved = "the leader no longer has the WAL that it needs"

// explainMissingStream returns a refusal or "pending". It creates the slot if that is missing.
func explainMissingStream(req request) error {
	end, err := livePromotionPoint()
	if err != nil {
		return pending(err.Error())
	}
	w, err := liveData().wal()
	if err != nil {
		return err
	}
	leader := req.promotedLeader()
	state, err := readLeader(leader, slotName(req.self))
	if err != nil {
		return later("cannot connect to the leader %s: %v", req.leaderHost, err)
	}
	reason := obstacle(w.lineage(end), w.history(state.end.timeline), state, w.segmentSize)
	if reason == "" && w.newestHistory > state.end.timeline {
		reason = "it requires a timeline that the leader does not have"
	}
	// A new leader's valid slot can be ahead of the member although the older WAL still exists.
	mayHaveWAL := (reason == "" || reason == walRemoved) && state.slotStart != 0
	if mayHaveWAL && hasLessSpaceThan(int64(w.segmentSize)) {
		// The receiver fails in any case, so its failures do not justify a rebuild.
		return later("the volume has no room for WAL; raise spec.storage.size")
	}
	if reason == "" && mayHaveWAL && leader.hasRemoved(w.segmentName(end.timeline, end.lsn)) {
		reason = walRemoved
	}
	if reason != "" && receiverKeepsFailing() {
		return needsClone(req, reason)
	}
	if !state.hasSlot && req.self.state != "leaving" {
		if err := reserveSlot(leader, slotName(req.self), state); err != nil {
			return later("cannot create a replication slot on %s: %v", req.leaderHost, err)
		}
	}
	return pending("waiting for this member to start streaming WAL from the leader")
}

// hasRemoved requests a WAL segment from the server. A valid slot does not prove that the segment
// exists: a standby's feedback can move an invalidated slot back to WAL that is already gone.
func (c conninfo) hasRemoved(segment string) bool {
	directory := os.Getenv("DB_SCRATCH")
	// pg_receivewal resumes at a partial file, and stores nothing if its size is wrong.
	if os.WriteFile(filepath.Join(directory, segment+".partial"), []byte{0}, 0o600) != nil {
		return false
	}
	_, err := run("timeout", "5", "pg_receivewal", "-wn", "-d", string(c), "-D", directory)
	return err != nil && strings.Contains(err.Error(), "has already been removed")
}

// receiverKeepsFailing waits for two receivers to exit, now that the leader is known to be
// reachable. It keeps a standby that was only slow to connect from losing its data.
func receiverKeepsFailing() bool {
	exited, previous := 0, 0
	var receiver receiverProcess
	for deadline := time.Now().Add(3 * time.Second); time.Now().Before(deadline); {
		srv, _ := liveData().server()
		if receiver = srv.receiver(); receiver.flushed != 0 {
			return false
		}
		if previous != 0 && receiver.pid != previous {
			exited++
		}
		if exited == 2 {
			return true
		}
		previous = receiver.pid
		time.Sleep(3 * time.Millisecond)
	}
	// After the end of a timeline that the leader left earlier, the receiver stays idle.
	return receiver.title == "walreceiver idle"
}
