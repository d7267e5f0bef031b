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

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	recoverySuffix = "_recovery"
	// The first version that can synchronize a slot to the source's standbys.
	firstWithFailoverSlots = 17
)

func (im *importer) recoverySlot() string { return im.name + recoverySuffix }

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
func (im *importer) advanceRecoverySlot() error {
	positions, err := column[string](im.source, `select own.confirmed_flush_lsn::text
		from pg_replication_slots own, pg_replication_slots recovery
		where (own.slot_name, recovery.slot_name) = ($1, $2)
			and own.confirmed_flush_lsn > recovery.confirmed_flush_lsn`, im.name, im.recoverySlot())
	if err != nil || len(positions) == 0 {
		return err
	}
	// This server has flushed everything up to that position, so the commit follows it in the WAL.
	if err := im.save(); err != nil {
		return err
	}
	return manageSlots(fmt.Sprintf("select pg_replication_slot_advance('%s', '%s')",
		im.recoverySlot(), positions[0]))
}

// disableAfterLeaderChange runs before the credentials are written. The verb `fence` removes them,
// so a new leader's subscription cannot have connected yet. If the source needs no password, it may
// have skipped changes. The comparison then aborts the cutover.
func (im *importer) disableAfterLeaderChange() error {
	if param("STEP") == "cleanup" { // It must also work if the staging database is damaged.
		return nil
	}
	if _, err := os.Stat(credentials + "/passfile"); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return im.alterSubscription("alter subscription %I disable")
}

// rewindSlot requires a disabled subscription.
func (im *importer) rewindSlot() error {
	// Such a table has been copied and reads later changes from a slot that has no recovery slot.
	isCatchingUp, err := value[bool](im.subscriber,
		"select exists (select from pg_subscription_rel where srsubstate = 'f')")
	if err != nil {
		return err
	} else if isCatchingUp {
		im.ID = ""
		return errors.Join(errors.New("the leader changed while a table was catching up, so the "+
			"initial copy starts again"), im.save())
	}
	err = manageSlots(dropSlotsSQL("slot_name = '"+im.name+"'"), fmt.Sprintf(
		"select pg_copy_logical_replication_slot('%s', '%s')", im.recoverySlot(), im.name))
	if err != nil {
		return fmt.Errorf("cannot copy the source's replication slot %s: %w", im.recoverySlot(), err)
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
	return conn.Exec(ctx, "ALTER_REPLICATION_SLOT "+im.name+" (FAILOVER true)").Close()
}

// requireSlots checks that the given slots and the publication are as the import has left them.
func (im *importer) requireSlots(slots ...string) error {
	isIntact, err := value[bool](im.source, `select
		array(select slot_name::text from pg_replication_slots where wal_status <> 'lost') @> $1
		and exists (select from pg_publication p where pubname = $2
			and (select count(*) from pg_publication_rel where prpubid = p.oid) = $3)`,
		slots, im.name, len(filterTables(im.Tables, true)))
	if err == nil && !isIntact {
		return refuse("the source's publication %s or one of its replication slots was dropped, "+
			"changed or invalidated. %s", im.name, startOver)
	}
	return err
}
