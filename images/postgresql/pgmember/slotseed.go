// Lets a new follower or a former leader synchronize logical slots whose consumers are idle.
//
// PostgreSQL synchronizes a slot only if the standby already retains the WAL and the catalog rows
// that the slot needs. Otherwise it waits for the consumer to advance, and a leader change in the
// meantime loses the slot. So a clone includes the leader's slots, and placeholder slots retain
// their positions until the synchronization has taken over. See ADR 60.

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// The slot with the oldest WAL is not always the one with the oldest catalog rows.
const (
	walPlaceholder     = "backlot_retain_wal"
	catalogPlaceholder = "backlot_retain_catalog"
	isPlaceholderSQL   = "slot_name in ('" + walPlaceholder + "', '" + catalogPlaceholder + "')"
)

var placeholderSlots = []string{walPlaceholder, catalogPlaceholder}

const (
	// seedSlotsSQL selects the slots that a follower keeps only until it has synchronized its own.
	seedSlotsSQL = `pg_replication_slots
  where failover and not synced and pg_is_in_recovery() or ` + isPlaceholderSQL
	// seedingFile was created when the follower began to replace those slots.
	seedingFile = "slot-seeding"
	// seedingTimeout limits how long that delays the follower's readiness.
	seedingTimeout = time.Minute
	// placeholderLifetime limits how long placeholders retain WAL if a slot is not synchronized.
	placeholderLifetime = 15 * time.Minute
)

// seedingTime returns the time since its first call for the running server.
func seedingTime() time.Duration {
	if !exists(inRunDir(seedingFile)) {
		_ = touch(inRunDir(seedingFile)) // Without the file, all timeouts have expired.
	}
	return time.Since(modified(inRunDir(seedingFile)))
}

// createPlaceholders runs before a standby drops the slots that it did not synchronize itself.
func createPlaceholders() error {
	const copyOldest = `select pg_copy_logical_replication_slot(slot_name, '%[1]s', false, 'pgoutput')
from (select slot_name from ` + usableSlotsSQL + ` and not synced order by %[2]s limit 1) oldest
where not exists (select from pg_replication_slots where slot_name = '%[1]s');`
	_, err := query(slotQueryTimeout, fmt.Sprintf(copyOldest, walPlaceholder, "restart_lsn")+
		fmt.Sprintf(copyOldest, catalogPlaceholder, "age(catalog_xmin) desc"))
	return err
}

// advanceSeeding drops the placeholders when they are no longer needed. It reports whether the
// member must stay unready, so that the operator does not yet remove or evict the leader.
func advanceSeeding(req request, seen observation) (isPending bool) {
	if seen.status["has_seed_slots"] != "true" {
		return false
	}
	if seen.follows && synchronizesSlots(req) {
		if seen.status["streaming"] != "true" {
			return false
		}
		wanted, err := usableSlotsOn(req, req.promotedLeader(), isLastingSQL, slotQueryTimeout)
		missing := without(wanted, strings.Fields(seen.status["synced_slots"]))
		if (err != nil || len(missing) > 0) && seedingTime() < placeholderLifetime {
			isPending = seedingTime() < seedingTimeout
			if waiting := seen.status["waiting_slots"]; isPending && err == nil && waiting != "" {
				refreshRestartPositions(req, waiting)
			}
			return isPending
		}
	}
	_, err := query(slotQueryTimeout,
		"select pg_drop_replication_slot(slot_name) from pg_replication_slots where "+isPlaceholderSQL)
	if err != nil {
		logf("the placeholder slots will be dropped later: %v", err)
	}
	return false
}

// refreshRestartPositions lets idle slots on the leader release what they no longer need, without
// consuming a change. A confirmation moves restart_lsn and catalog_xmin by only one step, so they
// can be older than a former leader's placeholders. quotedNames is a list of SQL literals.
func refreshRestartPositions(req request, quotedNames string) {
	_, err := req.promotedLeader().sqlWithin(slotQueryTimeout,
		"select pg_replication_slot_advance(slot_name, confirmed_flush_lsn) from "+usableSlotsSQL+
			" and not active and slot_name in ("+quotedNames+")")
	if err != nil {
		logf("cannot refresh the leader's replication slots %s: %v", quotedNames, err)
	}
}

// addSlotsToClone tolerates a failure: the member is useful without the slots, and the leader
// reports them as at risk.
func addSlotsToClone(leader conninfo) {
	const attempts = 4 // The leader removes files while consumers advance.
	for attempt := 1; attempt <= attempts; attempt++ {
		err := copyLogicalSlots(leader)
		if err == nil {
			return
		}
		logf("cannot copy the logical replication slots (attempt %d of %d): %v", attempt, attempts, err)
		time.Sleep(time.Duration(attempt) * time.Second)
	}
}

// decodingFilesSQL lists the files that decoding needs besides the WAL. Without the snapshot at its
// restart position, a slot would skip transactions.
const decodingFilesSQL = `select path
from unnest(array['pg_logical/snapshots/', 'pg_logical/mappings/']) directory,
  pg_ls_dir(directory, false, false) name, concat(directory, name) path
where name !~ 'tmp$' and (pg_stat_file(path, true)).size > 0`

// stagingDir keeps incomplete downloads away from the server.
func stagingDir() string { return cloneDir().path("slots.tmp") }

// copyLogicalSlots adds the leader's logical slots to a complete clone. pg_basebackup and pg_rewind
// omit them. Slots only advance, so one that is read after the data and WAL needs nothing older.
func copyLogicalSlots(leader conninfo) error {
	output, err := leader.sql("select concat_ws(' ', min(restart_lsn), string_agg(slot_name, ' ')) " +
		"from " + usableSlotsSQL + " and " + isLastingSQL)
	oldest, names, hasSlots := strings.Cut(output, " ")
	if err != nil || !hasSlots {
		return err
	}
	defer os.RemoveAll(stagingDir())
	if err := copyRetainedWAL(leader, parseLSN(oldest)); err != nil {
		return err
	}
	var slots, states []string
	for _, name := range strings.Fields(names) {
		slots = append(slots, filepath.Join("pg_replslot", name))
		states = append(states, filepath.Join("pg_replslot", name, "state"))
	}
	if err := leader.download(states, stagingDir()); err != nil {
		return err
	}
	decodingFiles, err := leader.sql(decodingFilesSQL)
	if err != nil {
		return err
	}
	if err := copyToClone(leader, lines(decodingFiles)); err != nil {
		return err
	}
	return installStaged(slots)
}

// copyRetainedWAL copies the segments between an LSN and the start of the clone's recovery.
func copyRetainedWAL(leader conninfo, from lsn) error {
	w, err := cloneDir().wal()
	if err != nil {
		return err
	}
	names, err := leader.sql(`select name from pg_ls_dir('pg_wal', false, false) name
where name ~ '^[0-9A-F]{24}$' order by name`)
	if err != nil {
		return err
	}
	var missing []string
	for _, name := range lines(names) {
		end := w.segmentStart(name) + w.segmentSize
		if from < end && end <= w.redo && !w.segments[name] {
			missing = append(missing, filepath.Join("pg_wal", name))
			// The other members archive these segments.
			if err := touch(w.dir.path("pg_wal", "archive_status", name+".done")); err != nil {
				return err
			}
		}
	}
	return copyToClone(leader, missing)
}

func copyToClone(leader conninfo, paths []string) error {
	const batchSize = 100 // limits the size of psql's argument, and what a retry repeats
	for start := 0; start < len(paths); start += batchSize {
		batch := paths[start:min(start+batchSize, len(paths))]
		if err := leader.download(batch, stagingDir()); err != nil {
			return err
		}
		if err := installStaged(batch); err != nil {
			return err
		}
	}
	return nil
}

func installStaged(paths []string) error {
	for _, path := range paths {
		if err := renameDurably(filepath.Join(stagingDir(), path), cloneDir().path(path)); err != nil {
			return err
		}
	}
	return nil
}
