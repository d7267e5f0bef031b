// When a follower with bad page checksums may leave replication to be rebuilt.
//
// Its WAL is intact, so it can still acknowledge commits. The repair must not stop the leader's
// writes, which is worse than a query that fails on one page.

package main

import (
	"fmt"
	"strings"

	"github.com/lib/pq"
)

const checksumFailuresSQL = `(select coalesce(sum(pg_stat_get_db_checksum_failures(oid)), 0)
  from (select oid from pg_database union all select 0) databases)`

const acksNeededSQL = `coalesce(
  substring(current_setting('synchronous_standby_names') from 'ANY (\d+)')::int, 0)`

// canBeSpared reports whether the leader knows of no damage, and has enough other standbys
// that have caught up. The replication role cannot read their state, only their slots.
func canBeSpared(req request) bool {
	var others []string
	for _, peer := range req.peers {
		if peer.state == "joined" {
			others = append(others, peer.id)
		}
	}
	answer, _ := req.promotedLeader().sql(fmt.Sprintf(`select %s = 0
  and count(distinct application_name) >= %s
  from pg_stat_replication join pg_replication_slots on pid = active_pid
  where application_name = any (string_to_array(%s, ' '))
    and (select max(restart_lsn) from pg_replication_slots) - restart_lsn < 16 << 20`,
		checksumFailuresSQL, acksNeededSQL, pq.QuoteLiteral(strings.Join(others, " "))))
	return answer == "t"
}

// leaveForRepair disconnects the standby and checks again, so that two never leave together.
// If it returns false, the caller must reconnect.
func leaveForRepair(req request) bool {
	isSpare := func() bool { return writePassfile(req) == nil && canBeSpared(req) }
	return isSpare() && disconnect(noUpstream) == nil && isSpare()
}

// canFollowUnrepaired reports whether bad checksums were the only reason for a clone.
func canFollowUnrepaired(leader lineage) bool {
	w, err := liveData().wal()
	if err != nil || readOptional(inRunDir(corruptionFile)) != checksumMessage {
		return false
	}
	end, err := w.end()
	return err == nil && !exists(stalePath()) && w.systemID == leader.systemID &&
		end.timeline == leader.end.timeline && w.lineage(end).lastCommon(leader) == end
}
