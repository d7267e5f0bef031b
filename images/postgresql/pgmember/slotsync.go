// Logical replication slots that survive a leader change, by PostgreSQL's slot synchronization.
//
// The health verb keeps this configured, because it depends on which followers are connected and on
// the slots that clients create.

package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	slotSyncFile = "slots.conf"
	// slotQueryTimeout leaves time for the rest of a health check.
	slotQueryTimeout = time.Second
	// usableSlotsSQL selects the logical slots that a consumer can resume after it reconnects.
	usableSlotsSQL = `pg_replication_slots
  where slot_type = 'logical' and not temporary and invalidation_reason is null
    and not ` + isPlaceholderSQL
	// isLastingSQL excludes slots that are being created, and those of a subscription's table copies.
	isLastingSQL = `confirmed_flush_lsn is not null and slot_name !~ '^pg_\d+_sync_'`
)

func isBlueGreenSource() bool { return setting("blue_green_source") == "true" }

func isLogicalReplicationEnabled() bool {
	return setting("logical_replication") == "true" || isBlueGreenSource()
}

// synchronizesSlots reports whether followers get copies of the leader's logical slots.
func synchronizesSlots(req request) bool {
	return isLogicalReplicationEnabled() && req.link.allowsWrites()
}

func maintainSlotSync(req request, seen observation) error {
	switch {
	case seen.standby:
		// Only the synchronization can drop a synchronized slot, so it continues while one exists.
		isNeeded := isLogicalReplicationEnabled() || len(liveData().logicalSlots()) > 0
		// A former leader first records its lost slots, which the synchronization would drop.
		if isNeeded && seen.follows && req.link.allowsWrites() && !wasLeader(req) {
			err := setSlotSync("sync_replication_slots = on\nhot_standby_feedback = on\n")
			if err == nil && seen.status["streaming"] == "true" &&
				seen.status["has_sync_worker"] != "true" {
				return forwardConfirmations(req)
			}
			return err
		}
	case isLogicalReplicationEnabled() && len(req.peers) > 0:
		if slots, isEnough := standbySlots(req.peers, seen.status); isEnough {
			if err := setSlotSync("synchronized_standby_slots = '" + slots + "'\n"); err != nil {
				return err
			}
		}
		return enableFailover()
	}
	return setSlotSync("")
}

// forwardConfirmations advances the leader's idle slots to the positions that their consumers had
// confirmed to a previous leader, if only this follower has recorded them. PostgreSQL stops
// synchronizing all slots while one is ahead of the leader's.
func forwardConfirmations(req request) error {
	if len(consumerSlots()) == 0 {
		return nil
	}
	w, err := liveData().wal()
	if err != nil {
		return err
	}
	// A position after the last promotion could refer to WAL that the leader never had.
	own, err := query(slotQueryTimeout, `select string_agg(format('(%L, %L, %L::pg_lsn)',
  slot_name, database, confirmed_flush_lsn), ', ') as positions
from `+usableSlotsSQL+` and failover
  and confirmed_flush_lsn <= '`+w.history(w.newestHistory).fork().lsn.String()+"'")
	if own["positions"] == "" {
		return err
	}
	// The first call moves restart_lsn and catalog_xmin by only one step. A long call continues on
	// the leader after the timeout.
	const advance = "pg_replication_slot_advance(slot_name, confirmed)"
	_, err = req.promotedLeader().sqlWithin(slotQueryTimeout, "select "+advance+", "+advance+`
from (values `+own["positions"]+`) follower (slot_name, database, confirmed)
  natural join `+usableSlotsSQL+" and not active and confirmed_flush_lsn < confirmed")
	return err
}

func setSlotSync(config string) error {
	if config == readOptional(inRunDir(slotSyncFile)) {
		return nil
	}
	if err := replaceFile(inRunDir(slotSyncFile), config); err != nil {
		return err
	}
	readProcess(liveData().postmasterPID()).signal(syscall.SIGHUP)
	return nil
}

// standbySlots lists the followers that must have a change before a consumer receives it.
// PostgreSQL waits for all of them, so it omits those that are disconnected. isEnough is false if
// the remaining ones could not acknowledge a commit: a failover might then lose the change.
func standbySlots(peers []member, status row) (list string, isEnough bool) {
	var slots []string
	for _, peer := range peers {
		if peer.state == "joined" && slices.Contains(strings.Fields(status["standbys"]), peer.id) {
			slots = append(slots, slotName(peer))
		}
	}
	return strings.Join(slots, ","), uint64(len(slots)) >= parseNumber(status["acks_needed"])
}

// enableFailover makes one slot a failover slot, for clients that do not request this themselves.
// PostgreSQL alters only an idle slot, so a streaming consumer is disconnected once.
func enableFailover() error {
	if len(liveData().logicalSlots()) == 0 {
		return nil
	}
	slot, err := query(slotQueryTimeout, `select slot_name, active_pid from `+usableSlotsSQL+`
    and not failover and `+isLastingSQL+`
    and (not active or active_pid in (select pid from pg_stat_replication))
  order by random() limit 1`)
	if err != nil || slot["slot_name"] == "" {
		return err
	}
	if consumer, err := strconv.Atoi(slot["active_pid"]); err == nil {
		// The command below is waiting by then, and takes the slot before the consumer returns.
		time.AfterFunc(slotQueryTimeout/4, func() { readProcess(consumer).signal(syscall.SIGTERM) })
	}
	_, err = queryOn(slotQueryTimeout,
		fmt.Sprintf("ALTER_REPLICATION_SLOT %q (FAILOVER true)", slot["slot_name"]),
		"dbname=postgres replication=database")
	return err
}

// slotRisk describes the leader's logical slots that some follower could not continue, if any.
func slotRisk(req request, seen observation) string {
	slots, err := consumerSlots(), seen.probeErr
	if len(slots) > 0 && err == nil {
		slots, err = unsynchronizedSlots(req)
	}
	switch {
	case err != nil && len(consumerSlots()) > 0:
		return "A member does not respond, so it is unknown whether all followers have these " +
			"logical replication slots: " + strings.Join(consumerSlots(), ", ")
	case len(slots) == 0:
		return ""
	}
	if !hasFollowers(req) && isLogicalReplicationEnabled() {
		return "No follower has these logical replication slots: " + strings.Join(slots, ", ") +
			". A new member copies them automatically"
	}
	remedy := "End long transactions and let the consumers confirm a new change"
	if !isLogicalReplicationEnabled() {
		remedy = "Set logical_replication to true in spec.config"
	}
	return "Logical replication slots are not synchronized to all followers: " +
		strings.Join(slots, ", ") + ". " + remedy + ", or drop the slots"
}

func hasFollowers(req request) bool {
	return slices.ContainsFunc(req.peers, func(peer member) bool { return peer.state == "joined" })
}

// unsynchronizedSlots lists the leader's usable slots that some follower lacks. It fails if a
// member does not respond.
func unsynchronizedSlots(req request) ([]string, error) {
	usable, err := query(slotQueryTimeout,
		"select string_agg(slot_name, ' ' order by slot_name) as names from "+usableSlotsSQL)
	slots := strings.Fields(usable["names"])
	if len(slots) == 0 || !isLogicalReplicationEnabled() || !hasFollowers(req) {
		return slots, err
	}
	return missingOnFollowers(req, slots, "synced", slotQueryTimeout)
}

// awaitSlotSync lets the connected followers synchronize the slots before the leader stops. This
// includes the last position of an idle slot: a former leader cannot synchronize an older one.
func awaitSlotSync(req request) error {
	const timeout = 35 * time.Second // The synchronization pauses for up to 30 seconds.
	const queryTimeout = 3 * time.Second
	if !synchronizesSlots(req) || liveData().isStandby() || len(consumerSlots()) == 0 {
		return nil
	}
	own, err := query(queryTimeout, `select string_agg(slot_name, ' ') as names,
  string_agg(format(' and (slot_name <> %L or restart_lsn >= %L and confirmed_flush_lsn >= %L)',
    slot_name, restart_lsn, confirmed_flush_lsn), '') filter (where not active) as positions,
  (select string_agg(application_name, ' ') from pg_stat_replication where state = 'streaming')
    as standbys
from `+usableSlotsSQL+" and "+isLastingSQL)
	if err != nil {
		return err
	}
	req.peers = slices.DeleteFunc(req.peers, func(peer member) bool {
		return !slices.Contains(strings.Fields(own["standbys"]), peer.id)
	})
	failuresLeft := 2 // A busy follower gets another chance, but a dead one must not delay the stop.
	for start := time.Now(); time.Since(start) < timeout; time.Sleep(time.Second) {
		missing, err := missingOnFollowers(req, strings.Fields(own["names"]),
			"synced"+own["positions"], queryTimeout)
		if err != nil && failuresLeft > 0 {
			failuresLeft--
		} else if err != nil || len(missing) == 0 {
			return err
		}
	}
	return errors.New("the followers have not synchronized all logical replication slots")
}

// missingOnFollowers selects the slots for which some follower has no copy that meets a condition.
func missingOnFollowers(
	req request, slots []string, condition string, timeout time.Duration,
) ([]string, error) {
	missing, failures := make([][]string, len(req.peers)), make([]error, len(req.peers))
	var queries sync.WaitGroup
	for i, peer := range req.peers {
		if peer.state != "joined" {
			continue
		}
		queries.Add(1)
		go func(i int, host string) {
			defer queries.Done()
			follower := req.conninfoAs(replicationUser) + conninfo(" host="+host)
			synchronized, err := usableSlotsOn(req, follower, condition, timeout)
			if err != nil {
				failures[i] = fmt.Errorf("cannot read the replication slots of %s: %w", host, err)
			}
			missing[i] = without(slots, synchronized)
		}(i, peer.host)
	}
	queries.Wait()
	atRisk := slices.Concat(missing...)
	slices.Sort(atRisk)
	return slices.Compact(atRisk), errors.Join(failures...)
}

// usableSlotsOn lists another member's usable slots that match a condition.
func usableSlotsOn(
	req request, server conninfo, condition string, timeout time.Duration,
) ([]string, error) {
	// A leader has no passfile: fence removed it.
	passfile, err := os.CreateTemp(os.Getenv("DB_SCRATCH"), passFile)
	if err != nil {
		return nil, err
	}
	defer passfile.Close()
	_, err = passfile.WriteString(req.passfileLine(replicationUser, "replication/current"))
	if err != nil {
		return nil, err
	}
	server += conninfo(" passfile=" + passfile.Name())
	names, err := server.sqlWithin(timeout, "select slot_name from "+usableSlotsSQL+" and "+condition)
	return lines(names), err
}

func without(names, excluded []string) []string {
	isExcluded := func(name string) bool { return slices.Contains(excluded, name) }
	return slices.DeleteFunc(slices.Clone(names), isExcluded)
}
