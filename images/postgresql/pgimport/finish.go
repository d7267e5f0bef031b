// Opens the imported database, and removes what the import has created.

package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
)

const (
	// The name of the bootstrap's empty database, after the imported one has replaced it.
	replaced = "backlot_import_empty"
	// After this time, the user may have given up and resumed writes at the source.
	maxFinalizedAge = time.Minute
	// Without this directory, the verb `account` applies all grants again.
	appliedAccounts = "/run/db/accounts"
)

func (im *importer) open() (out output, err error) {
	if !im.Opened {
		if im.Finalized != im.attempt || time.Since(im.FinalizedAt) > maxFinalizedAge {
			return out, refuse("the leader changed or too much time passed after the last changes " +
				"were copied. Repeat the cutover")
		}
		if err = im.replaceAppDatabase(); err != nil {
			return out, err
		}
	}
	// A killed call may have committed without waiting for the standbys.
	return out, errors.Join(im.dropSubscription(), im.save(), os.RemoveAll(appliedAccounts))
}

func (im *importer) replaceAppDatabase() error {
	app, err := connect("dbname=app")
	if err != nil {
		return err
	}
	isUsed, err := value[bool](app, withRelations+
		"select exists (select from relation) or exists (select from pg_largeobject_metadata)")
	app.close()
	if err != nil {
		return err
	} else if isUsed {
		return refuse("the import would replace the database app, which is not empty. Drop its tables")
	}
	err = errors.Join(im.alterSubscription("alter subscription %I disable"), im.undoTampering())
	if err != nil {
		return err
	}
	err = im.admin.execEach(`select pg_terminate_backend(pid) from pg_stat_activity
			where datname in ('app', '`+staging+`')`,
		"begin", "alter database app rename to "+replaced, "alter database "+staging+" rename to app",
		"revoke set on parameter session_replication_role from app")
	// Otherwise `account` would revoke the access to the empty database, and end the sessions.
	if err == nil {
		err = im.admin.execGenerated(`select format('alter role %s in database %I reset all',
			setrole::regrole, datname) from pg_db_role_setting join pg_database on oid = setdatabase
			where datname = $1 and setrole <> 0`, replaced)
	}
	if err == nil && im.Properties != "" {
		err = im.admin.execGenerated(applyPropertiesQuery, im.Properties)
	}
	if err != nil {
		return err
	}
	im.state = state{ID: im.ID, Opened: true}
	return errors.Join(im.save(), im.admin.exec("commit"))
}

// alterSubscription runs statements, formatted with its name, on the subscription of any import.
func (im *importer) alterSubscription(statements string) error {
	const found = ` from pg_subscription join pg_database d on d.oid = subdbid
		where subname ~ '^backlot_import_' and datname in ('app', '` + staging + "')"
	databases, err := column[string](im.admin, "select datname::text"+found)
	if err != nil || len(databases) == 0 {
		return err
	}
	subscriber, err := connect("role=postgres dbname=" + databases[0])
	if err != nil {
		return err
	}
	defer subscriber.close()
	return subscriber.execGenerated("select format($1, subname)"+found, statements)
}

// dropSubscription does not need the source. PostgreSQL still tries to connect if tables are being
// copied, and continues if that fails, so it gets an address that fails at once.
func (im *importer) dropSubscription() error {
	return im.alterSubscription(`alter subscription %1$I disable;
		alter subscription %1$I set (slot_name = none);
		alter subscription %1$I connection 'host=/nonexistent'; drop subscription %1$I`)
}

// undoTampering reverts what the source's SQL can change as the role app outside its own objects.
// Replication must be stopped, because its workers also run that SQL.
func (im *importer) undoTampering() error {
	if im.Opened {
		return nil
	}
	password, err := os.ReadFile(os.Getenv("DB_SECRETS") + "/app/current")
	if err != nil {
		return err
	}
	// The second termination ends sessions that logged in with a changed password in between.
	const terminate = `select pg_terminate_backend(pid, 5000) from pg_stat_activity
		where usename = 'app'`
	if err := im.admin.exec(terminate); err != nil {
		return err
	}
	return im.admin.execGenerated(`select
			format('alter role app password %L; alter role app reset all;', $1::text)
			|| string_agg(format('alter role app in database %I reset all;', datname), '')
			|| string_agg(format('alter database %1$I is_template false allow_connections true
				connection limit -1; alter database %1$I reset all;
				revoke all on database %1$I from public;', datname), '')
				filter (where datname in ('app', $2)) || $3
		from pg_database where datconnlimit <> -2`,
		strings.TrimSpace(string(password)), staging, terminate)
}

func (im *importer) dropStaging() error {
	if err := errors.Join(im.dropSubscription(), im.undoTampering()); err != nil {
		return err
	}
	return im.admin.exec("drop database if exists " + staging + " (force)")
}

// sourceCleanup returns the statements that remove the slots and the publication. The slots for the
// initial copy of a table are named after the subscriber's system identifier.
func (im *importer) sourceCleanup() ([]string, error) {
	id, err := value[int64](im.admin, "select system_identifier from pg_control_system()")
	return []string{
		dropSlotsSQL(fmt.Sprintf("slot_name like '%s%%' or slot_name like 'pg_%%_sync_%%_%d'",
			im.name, uint64(id))),
		"drop publication if exists " + im.name,
	}, err
}

func (im *importer) cleanSource() error {
	statements, err := im.sourceCleanup()
	if err == nil {
		err = manageSlots(statements[0])
	}
	if err == nil {
		err = im.source.exec(statements[1])
	}
	if err != nil {
		return fmt.Errorf("cannot remove the source's replication slot and publication: %w", err)
	}
	return nil
}

func (im *importer) cleanup() (out output, err error) {
	if err = errors.Join(im.dropSubscription(), im.undoTampering()); err != nil {
		return out, err
	}
	if isLive() {
		if im.source, err = connectSource(); err != nil {
			return out, err
		}
		if err = im.cleanSource(); err != nil {
			return out, err
		}
	}
	im.state = state{Opened: im.Opened, Standbys: im.Standbys}
	return out, errors.Join(im.save(), im.dropStaging(), os.RemoveAll(credentialsRoot),
		im.admin.exec("drop database if exists "+replaced+" (force)"))
}
