// The first vacuum of the copied tables rewrites every page and logs it. Left to autovacuum, it
// would compete with the cutover and with the applications' first queries.

package main

import (
	"errors"
	"time"
)

const (
	vacuumApplication = "backlot_import_vacuum"
	vacuumSessions    = " from pg_stat_activity where application_name = '" + vacuumApplication + "'"
	// A busy session publishes its statistics once per second.
	statisticsDelay = 1500 * time.Millisecond
)

// startVacuum does not wait for the result, because `sync` has to keep checking the replication.
// The server continues after this process has exited. If it is interrupted, autovacuum takes over.
func startVacuum() error {
	s, err := connect(asOwner + " application_name=" + vacuumApplication)
	if err != nil {
		return err
	}
	// A notice or a connection check would reveal that the client has left.
	err = s.exec(`set client_connection_check_interval = 0; set client_min_messages = error;
		set synchronous_commit = local`)
	if err == nil {
		s.PgConn().Exec(ctx, "vacuum (analyze, truncate false)")
	}
	return errors.Join(err, s.PgConn().Conn().Close())
}

// endVacuum waits for the vacuum only while the source receives writes. Once the applications have
// stopped, waiting would prolong their downtime.
func (im *importer) endVacuum() error {
	for {
		isRunning, err := value[bool](im.admin, "select exists (select"+vacuumSessions+")")
		if err != nil || !isRunning {
			return err
		}
		reportProgress(output{Message: "waiting for the vacuum of the copied tables"})
		if isBusy, err := im.sourceReceivesWrites(); err != nil {
			return err
		} else if !isBusy {
			return im.admin.exec("select pg_terminate_backend(pid, 5000)" + vacuumSessions)
		}
	}
}

func (im *importer) sourceReceivesWrites() (bool, error) {
	const changedRows = `select coalesce(sum(n_tup_ins + n_tup_upd + n_tup_del), 0)::int8
		from pg_stat_user_tables`
	before, beforeErr := value[int64](im.source, changedRows)
	time.Sleep(statisticsDelay)
	after, afterErr := value[int64](im.source, changedRows)
	return after != before, errors.Join(beforeErr, afterErr)
}

// prepareForQueries collects the statistics that an interrupted vacuum has left out, and those of
// partitioned tables, which autovacuum does not maintain.
func (im *importer) prepareForQueries() error {
	if !isLive() {
		return nil
	}
	if err := im.endVacuum(); err != nil {
		return err
	}
	reportProgress(output{Message: "collecting planner statistics"})
	// Before PostgreSQL 18, ANALYZE always includes the partitions.
	return im.owner.execGenerated(`select
			format('analyze %s %s', case when major >= 18 then 'only' end, relid::regclass)
		from pg_stat_user_tables join pg_class on oid = relid, (` + majorVersionQuery + `) v (major)
		where last_analyze is null or relkind = 'p' and (major >= 18 or not relispartition)`)
}
