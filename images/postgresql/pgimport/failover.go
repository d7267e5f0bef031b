// Detects a source that a failover has replaced without fencing it (ADR 69). Such a server still
// accepts connections as a primary, but lacks the applications' newer writes.

package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// How long the source's standbys may take to confirm a commit.
const confirmationTimeout = 10 * time.Second

const isSynchronous = "current_setting('synchronous_standby_names') <> ''"

// Only the WAL senders of logical replication have a database. All users can read these columns.
const standbysQuery = `select count(*) as connected, greatest(count(*),
		(select count(*) from pg_replication_slots where slot_type = 'physical' and not temporary),
		(` + isSynchronous + `)::int) as expected
	from pg_stat_replication r join pg_stat_activity using (pid)
	where datid is null and r.application_name <> 'pg_basebackup'`

// standbys is what the import has observed about the source's standbys, in all attempts.
type standbys struct {
	Host     string
	Expected int
	// How many missing standbys the user knows about, and the cutover that has reported them.
	Reported   int
	ReportedBy string
}

// watchStandbys fails the first cutover after a standby has left, because it may have been
// promoted. Another cutover confirms that the source is still the primary.
func (im *importer) watchStandbys(isCutover bool) error {
	if replacesSource() {
		return nil // The old members are fenced by their agents.
	}
	var connected, expected int
	if err := im.source.QueryRow(ctx, standbysQuery).Scan(&connected, &expected); err != nil {
		return err
	}
	now := im.Standbys
	if host := param("HOST") + ":" + param("PORT"); now.Host != host {
		now = standbys{Host: host}
	}
	now.Expected = max(now.Expected, expected)
	missing := now.Expected - connected
	if isCutover && missing > now.Reported {
		now.ReportedBy = param("CUTOVER")
	}
	if isCutover || missing < now.Reported {
		now.Reported = missing
	}
	if now != im.Standbys {
		im.Standbys = now
		if err := im.save(); err != nil {
			return err
		}
	}
	if isCutover && missing > 0 && now.ReportedBy == param("CUTOVER") {
		return fmt.Errorf("only %d of the source's %d standbys are connected. If one was promoted, "+
			"the source lacks the newer writes: put the new primary's host in the Secret, and retry "+
			"the import. If the applications still use this server, repeat the cutover",
			connected, now.Expected)
	}
	return nil
}

// requireConfirmedCommit also detects synchronous standbys whose connections have not timed out.
func (im *importer) requireConfirmedCommit() error {
	if applies, err := value[bool](im.source, "select "+isSynchronous); err != nil || !applies {
		return err
	}
	s, err := connectSource()
	defer s.close()
	if err != nil {
		return err
	}
	// statement_timeout does not limit the wait for a standby.
	limited, cancel := context.WithTimeout(ctx, confirmationTimeout)
	defer cancel()
	_, err = s.Exec(limited, "set synchronous_commit = on; "+
		"select pg_logical_emit_message(true, '"+staging+"', '')")
	if limited.Err() != nil {
		return errors.New("the source's synchronous standbys do not confirm its commits, so " +
			"another server may have newer data. Check that the Secret's host is the current " +
			"primary, and see pg_stat_replication there")
	}
	return err
}
