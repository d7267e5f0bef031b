// The import's two replication slots at the source (ADR 68).
//
// The subscription commits asynchronously. Waiting for a standby after each transaction would limit
// it to a few hundred per second. Its own slot therefore passes changes that a failover here can
// lose. A second slot, the recovery slot, only passes changes that the synchronous standbys have.
// Whenever the subscription is enabled, its slot is replaced by a copy of the recovery slot.
// PostgreSQL skips the changes that the subscription's replication origin has already recorded.

package main

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// How often a long step lets the source discard WAL.
	advanceInterval = time.Minute
	// The first version that can synchronize a slot to the source's standbys.
	firstWithFailoverSlots = 17
)

func (im *importer) recoverySlot() string { return im.name + "_recovery" }

// dropSlotsSQL drops the slots that match a condition, even if they are in use.
func dropSlotsSQL(condition string) string {
	return "select pg_terminate_backend(active_pid, 5000), pg_drop_replication_slot(slot_name) " +
		"from pg_replication_slots where " + condition
}

func (im *importer) hasFailoverSlots() (bool, error) {
	version, err := value[int](im.source, majorVersionQuery)
	return version >= firstWithFailoverSlots, err
}

// createRecoverySlot waits for the source's open transactions.
func (im *importer) createRecoverySlot() error {
	hasFailover, err := im.hasFailoverSlots()
	if err != nil {
		return err
	}
	arguments := "'" + im.recoverySlot() + "', 'pgoutput'"
	if hasFailover {
		arguments += ", failover => true"
	}
	return manageSlots("set lock_timeout = 0",
		"select pg_create_logical_replication_slot("+arguments+")")
}

// advanceRecoverySlot lets the source discard the changes that a failover can no longer lose.
func (im *importer) advanceRecoverySlot(source, own session) error {
	positions, err := column[string](source, `select own.confirmed_flush_lsn::text
		from pg_replication_slots own, pg_replication_slots recovery
		where (own.slot_name, recovery.slot_name) = ($1, $2)
			and own.confirmed_flush_lsn > recovery.confirmed_flush_lsn`, im.slot, im.recoverySlot())
	if err != nil || len(positions) == 0 {
		return err
	}
	// This server has flushed everything up to that position, so the commit follows it in the WAL.
	err = own.execEach("set synchronous_commit = on",
		"select pg_logical_emit_message(true, '"+staging+"', '')")
	if err != nil {
		return err
	}
	// The first call moves the start of the retained WAL by only one step.
	advance := fmt.Sprintf("select pg_replication_slot_advance('%s', '%s')",
		im.recoverySlot(), positions[0])
	return manageSlots(advance, advance)
}

// keepAdvancing runs until the process exits, because an index build or the comparison of a table
// can take hours. It ignores errors, which the next call of `sync` reports.
func (im *importer) keepAdvancing() {
	for range time.Tick(advanceInterval) {
		source, sourceErr := connectSource()
		own, ownErr := connect("dbname=postgres")
		if sourceErr == nil && ownErr == nil {
			_ = im.advanceRecoverySlot(source, own)
		}
		source.close()
		own.close()
	}
}

// disableAfterRestart runs before the credentials are written. Every start of the server removes
// them (pgmember/start.go), so a new leader's subscription cannot have connected yet. If the source
// needs no password, it may have skipped changes. The comparison then aborts the cutover.
func (im *importer) disableAfterRestart() error {
	if param("STEP") == "cleanup" { // It must also work if the staging database is damaged.
		return nil
	}
	if _, err := os.Stat(credentials + "/passfile"); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return im.alterSubscription("alter subscription %I disable")
}

// ensureSlot sets im.slot. It replaces the slot if the subscription is disabled, or if the source
// has lost it. A failover there can keep only the recovery slot, which is the older one.
func (im *importer) ensureSlot() error {
	var isEnabled bool
	err := im.subscriber.QueryRow(ctx, `select coalesce(subslotname::text, ''), subenabled
		from pg_subscription where subname = $1`, im.name).Scan(&im.slot, &isEnabled)
	if err != nil {
		return err
	}
	if err := im.requireRecoverySlot(); err != nil {
		return err
	}
	exists, err := value[bool](im.source, `select exists (select from pg_replication_slots
		where slot_name = $1 and wal_status <> 'lost')`, im.slot)
	if err != nil || exists && isEnabled {
		return err
	}
	if err := im.subscriber.exec("alter subscription " + im.name + " disable"); err != nil {
		return err
	}
	return im.replaceSlot()
}

func (im *importer) replaceSlot() error {
	// Such a table has been copied and reads later changes from a slot that has no recovery slot.
	isCatchingUp, err := value[bool](im.subscriber,
		"select exists (select from pg_subscription_rel where srsubstate = 'f')")
	if err != nil {
		return err
	} else if isCatchingUp {
		im.ID = ""
		return errors.Join(errors.New("replication was interrupted while a table was catching up, so "+
			"the initial copy starts again"), im.save())
	}
	// With the old name, a former leader that is still running could consume the changes.
	im.slot = fmt.Sprint(im.name, "_", time.Now().UnixMilli())
	err = manageSlots(
		dropSlotsSQL(fmt.Sprintf("slot_name ~ '^%s' and slot_name <> '%s'", im.name, im.recoverySlot())),
		fmt.Sprintf("select pg_copy_logical_replication_slot('%s', '%s')", im.recoverySlot(), im.slot))
	if err != nil {
		return fmt.Errorf("cannot copy the source's replication slot %s: %w", im.recoverySlot(), err)
	}
	err = im.subscriber.exec("alter subscription " + im.name + " set (slot_name = " + im.slot + ")")
	if err != nil {
		return err
	}
	hasFailover, err := im.hasFailoverSlots()
	if err != nil || !hasFailover {
		return err
	}
	// A copy is never a failover slot, and only the replication protocol can change that.
	conn, err := pgconn.Connect(ctx, replicationConninfo()+" replication=database")
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return conn.Exec(ctx, "ALTER_REPLICATION_SLOT "+im.slot+" (FAILOVER true)").Close()
}

// requireRecoverySlot also checks that the publication still has all tables.
func (im *importer) requireRecoverySlot() error {
	isIntact, err := value[bool](im.source, `select exists (
		select from pg_replication_slots, pg_publication p
		where slot_name = $1 and wal_status <> 'lost' and pubname = $2
			and (select count(*) from pg_publication_rel where prpubid = p.oid) = $3)`,
		im.recoverySlot(), im.name, len(filterTables(im.Tables, true)))
	if err == nil && !isIntact {
		return refuse("the source's replication slot %s or publication %s was dropped, changed or "+
			"invalidated. %s", im.recoverySlot(), im.name, startOver)
	}
	return err
}
