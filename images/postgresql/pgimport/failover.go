// Detects a source that a failover has replaced without fencing it (ADR 69). Such a server still
// accepts connections as a primary, but lacks the applications' newer writes.

package main

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"
)

// How long the source's standbys may take to confirm a commit.
const confirmationTimeout = 10 * time.Second

const isSynchronous = "current_setting('synchronous_standby_names') <> ''"

// withStandbys identifies a standby by its slot, or else by its connection, because the default
// application_name is not unique. Only the WAL senders of logical replication have a database.
// All users can read these columns.
const withStandbys = `with sender as (
		select pid, r.application_name from pg_stat_replication r join pg_stat_activity using (pid)
		where datid is null and r.application_name not in ('pg_basebackup', 'barman_streaming_backup')
	), slot as (select * from pg_replication_slots where slot_type = 'physical' and not temporary
	), standby (name, is_connected) as (
		select slot_name::text, active from slot
		union all select format('%s with PID %s', application_name, pid), true
			from sender where not exists (select from slot where active_pid = pid)
		union all select 'a synchronous standby', not ` + isSynchronous + ` or exists (table sender)
	) `

const removedStandbysHint = "If the standbys were removed, clear synchronous_standby_names"

// standbys is what the import has observed about the source's standbys, in all attempts.
type standbys struct {
	Seen []string
	// The missing standbys that the user knows about, and the attempt and the cutover that have
	// reported them.
	Reported         []string
	Attempt, Cutover string
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(it string) bool {
		return slices.Contains(others, it)
	})
}

// watchStandbys fails the first cutover after a standby has left, because it may have been
// promoted. Another cutover of the same attempt confirms that the source is the primary.
func (im *importer) watchStandbys(isCutover bool) error {
	if replacesSource() {
		return nil // The old members are fenced by their agents.
	}
	var all, connected []string
	err := im.source.QueryRow(ctx, withStandbys+`select array_agg(name),
		array_agg(name) filter (where is_connected) from standby`).Scan(&all, &connected)
	if err != nil {
		return err
	}
	now := im.Standbys
	if now.Attempt != param("ID") {
		now = standbys{Seen: now.Seen, Attempt: param("ID")}
	}
	now.Seen = slices.Concat(now.Seen, without(all, now.Seen))
	now.Reported = without(now.Reported, connected)
	missing := without(now.Seen, connected)
	if isCutover && len(missing) > len(now.Reported) {
		now.Reported, now.Cutover = missing, param("CUTOVER")
	}
	if !reflect.DeepEqual(now, im.Standbys) {
		im.Standbys = now
		if err := im.save(); err != nil {
			return err
		}
	}
	if isCutover && len(missing) > 0 && now.Cutover == param("CUTOVER") {
		return fmt.Errorf("standbys have left the source (%s), so a failover may have replaced it. "+
			"If the applications use another server, put its host in the Secret and retry the "+
			"import. If they use this one, repeat the cutover", summarize(missing))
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
			"primary, and see pg_stat_replication there. " + removedStandbysHint)
	}
	return err
}
