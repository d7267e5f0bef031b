// Replaces the member's data with the leader's, by pg_rewind or by pg_basebackup.
//
// Both work in db.clone, which becomes db only when it is complete. After an interruption the
// next call discards db.clone and takes a base backup.

package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
)

func cloneDir() dataDir { return dataDir(onVolume("db.clone")) }

// stalePath exists from the first change to the old data until its replacement is complete.
func stalePath() string { return onVolume("db.stale") }

// asidePath keeps replaced data for a week.
func asidePath() string { return onVolume("db.aside") }

// mayReplace reports whether this call or an interrupted one has permission to replace the data.
func mayReplace() bool { return param("REPLACE") == "true" || exists(stalePath()) }

// clone ignores the request's via, because only the leader has a slot for this member.
func clone(req request) (done result, err error) {
	data := liveData()
	if exists(data.path("PG_VERSION")) && !mayReplace() {
		return done, nil
	}
	if req.intent != "follower" {
		return done, later("no other member is the leader yet")
	}
	if err := writePassfile(req); err != nil {
		return done, err
	}
	leader := req.promotedLeader()
	state, err := readLeader(leader, slotName(req.self))
	if err == nil {
		err = reserveSlot(leader, slotName(req.self), state)
	}
	if err != nil {
		return done, later("the leader %s is not available: %v", req.leaderHost, err)
	}
	if err := abandonUpgrade(leader); err != nil {
		return done, err
	}
	if err := recordLostSlots(req); err != nil {
		logf("cannot compare this member's replication slots with the leader's: %v", err)
	}
	if err := discardSavedUnlogged(); err != nil {
		return done, err
	}
	if err := rewind(req, leader, state.lineage); err != nil {
		logf("taking a base backup instead of rewinding: %v", err)
		if err := baseBackup(req, leader); err != nil {
			if canFollowUnrepaired(state.lineage) {
				logf("%v", err)
				done.Warnings = []string{"Damaged pages were not repaired, because the leader's " +
					"data cannot be copied. See this member's log."}
				return done, removeAll(cloneDir().path())
			}
			return done, err
		}
	}
	cloneDir().usePrograms()
	if synchronizesSlots(req) {
		addSlotsToClone(leader)
	}
	err = removeAll(stalePath(), onVolume("db.init"), onVolume("db.seeded"),
		inRunDir(corruptionFile), inRunDir(startCountFile))
	if err != nil {
		return done, err
	}
	return result{Changed: true}, renameDurably(cloneDir().path(), data.path())
}

// shouldSetAside reports whether there is room to keep the data. A recent copy is not replaced,
// because the data that replaced it is only a clone.
func shouldSetAside() bool {
	if !exists(liveData().path()) || time.Since(modified(asidePath())) < time.Hour {
		return false
	}
	_, err := runShellHelper("is_small", liveData().path())
	return err == nil
}

// setAside moves or copies the data with the given program.
func setAside(program string, options ...string) error {
	if !shouldSetAside() {
		return nil
	}
	// An interrupted copy must not count as a recent one.
	partial := asidePath() + ".new"
	if err := removeAll(asidePath(), partial); err != nil {
		return err
	}
	if _, err := run(program, append(options, liveData().path(), partial)...); err != nil {
		_ = removeAll(partial)
		return err
	}
	if err := os.Chtimes(partial, time.Now(), time.Now()); err != nil {
		return err
	}
	return renameDurably(partial, asidePath())
}

// verifySource makes the leader verify its page checksums without sending any data. This member
// may have the last good copy of a page. With --wal-method=none it would wait for the archiver.
func verifySource(leader conninfo) error {
	_, err := run("pg_basebackup", "--dbname", string(leader), "--target=blackhole",
		"--wal-method=fetch", "--checkpoint=fast")
	return err
}

func baseBackup(req request, leader conninfo) error {
	// The directory itself must stay: it tells prepare that the data is incomplete, not lost.
	if err := os.MkdirAll(cloneDir().path(), 0o700); err != nil {
		return err
	}
	if err := removeAll(glob(cloneDir().path("*"))...); err != nil {
		return err
	}
	if mayReplace() && exists(liveData().path()) {
		if err := verifySource(leader); err != nil {
			// Each attempt reads all of the leader's data.
			return retryAfter(60, "keeping this member's data, because that of %s cannot be "+
				"copied: %v", req.leaderHost, err)
		}
		if err := touch(stalePath()); err != nil {
			return err
		}
		if err := setAside("mv"); err != nil {
			return err
		}
		if err := removeAll(liveData().controlPath(), liveData().path()); err != nil {
			return err
		}
	}
	_, err := run("pg_basebackup", "--dbname", string(leader), "--pgdata", cloneDir().path(),
		"--slot", slotName(req.self), "--checkpoint=fast")
	if err == nil {
		return nil
	}
	if strings.Contains(err.Error(), "No space left") {
		_ = removeAll(asidePath())
	}
	return later("cannot copy the data of %s: %v", req.leaderHost, err)
}

// rewindPoint returns where the member diverged, or why pg_rewind cannot repair it.
func rewindPoint(own, leader lineage) (position, error) {
	fork := own.lastCommon(leader)
	switch {
	case own.systemID != leader.systemID || fork.lsn == 0:
		return fork, errors.New("the data belongs to a different cluster")
	case fork == own.end:
		return fork, errors.New("the member has not diverged")
	case own.end.timeline == leader.end.timeline:
		return fork, errors.New("the member and the leader use the same timeline number")
	}
	return fork, nil
}

// checkRewind returns why the live data must not be rewound, or nil. It changes nothing.
func checkRewind(req request, w wal, leader conninfo, theirs lineage) error {
	switch {
	case exists(inRunDir(corruptionFile)):
		return errors.New("the data is corrupt")
	case !req.link.allowsWrites():
		return errors.New("the leader is a standby")
	}
	end, err := w.end()
	if err != nil {
		return err
	}
	own := w.lineage(end)
	fork, err := rewindPoint(own, theirs)
	if err != nil {
		return err
	}
	// Two promotions at one LSN can choose the same timeline number. pg_rewind would take them
	// for one timeline and corrupt the data, so compare the WAL that precedes the fork.
	lastByte := fork.lsn - 1
	length := int(lastByte%w.segmentSize) + 1
	segment := readOptional(w.dir.path("pg_wal", w.segmentOf(own, lastByte)))
	digest, err := leader.sql(fmt.Sprintf(
		"select encode(sha256(pg_read_binary_file('pg_wal/%s', 0, %d, false)), 'hex')",
		w.segmentOf(theirs, lastByte), length))
	if err != nil {
		return err
	}
	if len(segment) < length || digest != fmt.Sprintf("%x", sha256.Sum256([]byte(segment[:length]))) {
		return errors.New("the WAL before the fork differs from the leader's")
	}
	return nil
}

// segmentOf names the file that holds an LSN. A new timeline copies the segment in which it starts.
func (c controlFile) segmentOf(l lineage, at lsn) string {
	for _, ancestor := range l.history {
		if ancestor.lsn/c.segmentSize > at/c.segmentSize {
			return c.segmentName(ancestor.timeline, at)
		}
	}
	return c.segmentName(l.end.timeline, at)
}

// rewind leaves a consistent copy of the leader's data in db.clone.
func rewind(req request, leader conninfo, theirs lineage) error {
	if !exists(liveData().controlPath()) || !mayReplace() {
		return errors.New("the member has no data")
	}
	w, err := liveData().wal()
	if err != nil {
		return err
	}
	if err := checkRewind(req, w, leader, theirs); err != nil {
		return err
	}
	// pg_rewind reads the leader's timeline from its last checkpoint.
	if _, err := leader.sql("checkpoint"); err != nil {
		return err
	}
	// The diverged writes may have been acknowledged: with Async, or before a forced recovery.
	if err := setAside("cp", "--archive", "--reflink=auto"); err != nil {
		return err
	}
	if err := touch(stalePath()); err != nil {
		return err
	}
	w.dir = cloneDir()
	if err := removeAll(w.dir.path()); err != nil {
		return err
	}
	if err := renameDurably(liveData().path(), w.dir.path()); err != nil {
		return err
	}
	// pg_rewind ignores a standby's WAL after its minimum recovery point, and its own crash
	// recovery can remove WAL that it needs. This ends the WAL with a shutdown checkpoint.
	if err := removeAll(w.dir.path("standby.signal"), w.dir.path("postmaster.pid")); err != nil {
		return err
	}
	single := append([]string{"postgres", "--single"}, w.privateArguments()...)
	if _, err := run("/db/lib/named", append(single, "template1")...); err != nil {
		return err
	}
	_, err = run("pg_rewind", "--no-ensure-shutdown", "--target-pgdata", w.dir.path(),
		"--source-server", string(leader)+" dbname=postgres")
	if err != nil {
		return err
	}
	return replayUntilConsistent(leader)
}

// replayUntilConsistent fetches and replays the WAL that rewound data needs. The election counts
// the data as a complete copy once clone is done, even if the leader is lost right afterwards.
func replayUntilConsistent(leader conninfo) error {
	const stallTimeout = 30 * time.Second
	if !exists(cloneDir().path("backup_label")) {
		return errors.New("pg_rewind found nothing to rewind")
	}
	w, err := cloneDir().wal()
	if err != nil {
		return err
	}
	// The consistency point is the leader's insert position, which an idle leader may not flush.
	if _, err := leader.sql(emitWALSQL); err != nil {
		return err
	}
	var replayed lsn
	progressed := time.Now()
	hasStalled := func(srv server) bool {
		if segment := srv.startup().segment; segment == "" {
			progressed = time.Now() // The server is syncing its files.
		} else if w.segmentStart(segment) > replayed {
			replayed, progressed = w.segmentStart(segment), time.Now()
		}
		return time.Since(progressed) > stallTimeout
	}
	log, err := w.recoverPrivately(hasStalled, "primary_conninfo="+string(leader),
		"recovery_target=immediate", "recovery_target_action=shutdown")
	if err == nil && !strings.Contains(log, "shutdown at recovery target") {
		err = fmt.Errorf("the rewound data did not become consistent: %s", lastLines(log))
	}
	return err
}
