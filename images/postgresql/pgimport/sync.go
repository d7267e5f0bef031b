// Copies the tables and follows their changes, with a publication and a subscription.

package main

import (
	"errors"
	"fmt"
	"time"
)

const (
	// How long replication counts as failing after an error. Failed workers restart sooner.
	errorMemory = 8 * time.Second
	// How long one call watches the initial copy. Its end goes unnoticed between two calls.
	copyWatchTime = 20 * time.Second
)

func (im *importer) sync() (out output, err error) {
	if err = im.begin(); err != nil {
		return out, err
	}
	if err = im.watchStandbys(false); err != nil {
		return out, err
	}
	if im.ID == param("ID") {
		err = im.connectStaging()
	} else {
		err = im.prepare()
	}
	if err == nil {
		err = errors.Join(im.suspendRules(), im.requireSameSchema())
	}
	if err != nil || !isLive() {
		return output{Copied: true}, err
	}
	if err = im.subscribe(); err != nil {
		return out, err
	}
	lag, err := im.replicationLag()
	if err != nil {
		return out, err
	}
	if im.Copied {
		return output{Copied: true, Lag: &lag}, nil
	}
	out, isComplete, err := im.awaitCopy()
	if err != nil || !isComplete {
		return out, err
	}
	if err = im.finishCopy(); err != nil {
		return out, err
	}
	return output{Copied: true, Lag: &lag}, startVacuum()
}

// prepare copies the schema. The digests are read first, so that they reveal concurrent DDL.
func (im *importer) prepare() error {
	reportProgress(output{Message: "copying the schema"})
	schema, err := value[map[string]string](im.source, schemaQuery)
	if err != nil {
		return err
	}
	tables, err := records[table](im.source, tablesQuery, isLive())
	if err != nil {
		return err
	}
	digest, err := dumpDigest()
	if err != nil {
		return err
	}
	if _, err := im.copySchema(); err != nil {
		return err
	}
	im.ID, im.Schema, im.Tables, im.DumpDigest = param("ID"), schema, tables, digest
	if err := errors.Join(im.findSuspensions(), im.postponeIndexes()); err != nil {
		return err
	}
	return im.save()
}

func (im *importer) subscribe() error {
	if !im.Subscribed {
		if err := im.createSubscription(); err != nil {
			return err
		}
		im.Subscribed = true
		if err := im.save(); err != nil {
			return err
		}
	}
	if err := im.requireSameHistory(); err != nil {
		return err
	}
	if err := im.ensureSlot(); err != nil {
		return err
	}
	go im.keepAdvancing()
	// The source's Secret can change. A restart or an aborted cutover disables the subscription.
	return im.subscriber.execGenerated(`select
		format('alter subscription %1$I connection %2$L; alter subscription %1$I enable',
			subname, $2::text)
		from pg_subscription where subname = $1 and (subconninfo <> $2 or not subenabled)`,
		im.name, replicationConninfo())
}

// requireSameHistory detects a failover at the source that has lost replicated changes. The
// subscription would skip all new changes up to its own position. Once the source has passed that
// position, the comparison finds the differences instead.
func (im *importer) requireSameHistory() error {
	applied, err := value[string](im.admin, `select coalesce(max(remote_lsn), '0/0')::text
		from pg_replication_origin_status join pg_subscription on external_id = 'pg_' || oid
		where subname = $1`, im.name)
	if err != nil {
		return err
	}
	isAhead, err := value[bool](im.source,
		"select $1::text::pg_lsn > pg_current_wal_flush_lsn()", applied)
	if isAhead {
		return refuse("the source has lost changes that were already copied, probably in a "+
			"failover. %s", startOver)
	}
	return err
}

// createSubscription starts from nothing. No rows arrive until the subscription is enabled.
func (im *importer) createSubscription() error {
	if err := errors.Join(im.dropSubscription(), im.cleanSource()); err != nil {
		return err
	}
	publish := "create publication " + im.name
	if streamed := filterTables(im.Tables, true); len(streamed) > 0 {
		publish += " for table " + listOnly(streamed)
	}
	reportProgress(output{Message: "waiting for the source's open transactions to end"})
	err := im.source.exec(publish)
	if err == nil {
		err = im.createRecoverySlot()
	}
	if err != nil {
		return fmt.Errorf("cannot create the source's publication and replication slot: %w", err)
	}
	return im.subscriber.execGenerated(`select format($$
		create subscription %1$I connection %2$L publication %1$I with (create_slot = false,
			enabled = false, synchronous_commit = off, streaming = off, password_required = false);
		alter subscription %1$I owner to app$$, $1::text, $2::text)`, im.name, replicationConninfo())
}

// distanceTo returns the bytes up to a position in the source's WAL that are not applied yet, and
// a value that changes while the subscription makes progress.
//
// The slot alone would not do. The subscription confirms its position only after an asynchronous
// commit was flushed, and not at all while it works through a backlog. It records latest_end_lsn
// for a keepalive message, when all earlier transactions are applied.
func (im *importer) distanceTo(position string) (distance int64, progress string, err error) {
	var applied, received string
	err = im.admin.QueryRow(ctx, `select coalesce(max(latest_end_lsn), '0/0')::text,
			coalesce(max(received_lsn), '0/0')::text
		from pg_stat_subscription where subname = $1 and relid is null`,
		im.name).Scan(&applied, &received)
	if err != nil {
		return 0, "", err
	}
	distance, err = value[int64](im.source, `select greatest($2::text::pg_lsn
			- greatest(confirmed_flush_lsn, $3::text::pg_lsn), 0)::int8
		from pg_replication_slots where slot_name = $1`, im.slot, position, applied)
	return distance, fmt.Sprint(distance, received), err
}

// replicationLag returns the bytes of the source's WAL that are not applied yet.
func (im *importer) replicationLag() (int64, error) {
	end, err := value[string](im.source, "select pg_current_wal_flush_lsn()::text")
	if err != nil {
		return 0, err
	}
	lag, _, err := im.distanceTo(end)
	if err != nil {
		return 0, err
	}
	failures, err := value[int64](im.admin, `select apply_error_count + sync_error_count
		from pg_stat_subscription_stats where subname = $1`, im.name)
	if err == nil && failures != im.Errors {
		if failures > im.Errors {
			im.LastError = time.Now()
		}
		im.Errors = failures
		err = im.save()
	}
	if err == nil {
		err = im.requireConnection()
	}
	if err == nil {
		err = im.advanceRecoverySlot(im.source, im.admin)
	}
	if err == nil && time.Since(im.LastError) < errorMemory {
		err = fmt.Errorf("logical replication has failed and is retrying, %d MiB behind the source. "+
			"The leader's log has the error", lag>>20)
	}
	return lag, err
}

// requireConnection is needed because failed connections do not count as errors of a subscription.
func (im *importer) requireConnection() error {
	for deadline := time.Now().Add(errorMemory); time.Now().Before(deadline); {
		isActive, err := value[bool](im.source,
			"select active from pg_replication_slots where slot_name = $1", im.slot)
		if err != nil || isActive {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
	return errors.New("logical replication cannot connect to the source, or fails at once. The " +
		"leader's log has the error")
}

func (im *importer) awaitCopy() (output, bool, error) {
	for deadline := time.Now().Add(copyWatchTime); ; time.Sleep(500 * time.Millisecond) {
		out, isComplete, err := im.copyProgress()
		if err != nil || isComplete || time.Now().After(deadline) {
			return out, isComplete, err
		}
		reportProgress(out)
	}
}

// copyProgress measures against the source's sizes, which include dead rows.
func (im *importer) copyProgress() (out output, isComplete bool, err error) {
	unfinished, err := value[map[string]int64](im.subscriber, `select
		json_object_agg(srrelid::regclass, pg_table_size(srrelid))
		from pg_subscription_rel where srsubstate <> 'r'`)
	streamed := filterTables(im.Tables, true)
	for _, it := range streamed {
		if size, ok := unfinished[it.Name]; ok {
			out.DoneBytes += min(size, it.Bytes)
		} else {
			out.DoneBytes += it.Bytes
		}
	}
	out.TotalBytes = totalBytes(streamed)
	out.Message = fmt.Sprintf("%d of %d tables copied", len(streamed)-len(unfinished), len(streamed))
	return out, len(unfinished) == 0, err
}

func (im *importer) finishCopy() error {
	err := im.buildIndexes(func(name string) {
		reportProgress(output{Message: "building the index " + name})
	})
	if err != nil {
		return err
	}
	im.Copied = true
	return im.save()
}
