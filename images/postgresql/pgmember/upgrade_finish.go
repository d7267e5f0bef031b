// The steps of a major upgrade after its commit point. Each can be repeated, and a failure that
// users' data causes becomes a warning.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

func upgradeWarningsPath() string { return onVolume("db.upgrade-warnings") }

// upgradeWarnings returns what an upgrade on this member has left to the user, for one day.
func upgradeWarnings() []string {
	if time.Since(modified(upgradeWarningsPath())) > 24*time.Hour {
		return nil
	}
	return lines(readOptional(upgradeWarningsPath()))
}

func (u *upgrade) finish() (err error) {
	if err := json.Unmarshal([]byte(readOptional(u.inventoryPath())), &u.inventory); err != nil {
		return err
	}
	u.retired().usePrograms()
	if u.control, err = u.retired().control(); err != nil {
		return err
	}
	u.converted().usePrograms()
	memory := min(max(parseNumber(os.Getenv("DB_MEMORY_BYTES"))/4, 32<<20), 1<<30)
	// The control file records the limits, and the next start needs at least those.
	options := u.newServerOptions(append(u.control.limitSettings(), "max_worker_processes=0",
		fmt.Sprintf("maintenance_work_mem=%dkB", memory>>10))...)
	return inOrder(syncVolume,
		func() error { return u.recoverUnlogged(options) },
		func() error {
			return u.converted().withServer(options, func(c client) error {
				return errors.Join(u.updateExtensions(c), u.rebuildIndexes(c))
			})
		},
		func() error {
			// pg_ctl also succeeds if the server crashes during its shutdown.
			if !u.converted().isShutDown() {
				return errors.New("the converted server did not shut down cleanly")
			}
			return replaceFile(upgradeWarningsPath(), strings.Join(u.Warnings, "\n"))
		},
		func() error { return renameDurably(u.converted().path(), u.data.path()) },
		func() error { return removeAll(u.work, inRunDir(startCountFile)) })
}

func (d dataDir) isShutDown() bool {
	control, err := d.control()
	return err == nil && control.state == "shut down"
}

// recoverUnlogged links the unlogged relations again, because crash recovery empties them.
func (u *upgrade) recoverUnlogged(options string) error {
	if !u.converted().isShutDown() {
		if err := u.converted().withServer(options, func(client) error { return nil }); err != nil {
			return err
		}
	}
	var files []string
	for _, path := range unloggedFiles(glob(u.retired().path("base", "*", "*"))) {
		file := strings.TrimPrefix(path, u.retired().path())
		if exists(u.converted().path(relationOf(file) + "_init")) {
			files = append(files, path)
		}
	}
	return linkFiles(files, u.retired(), u.converted())
}

// attempt runs a script that may fail, hang or crash the server. It returns the script's failure
// as problem, and an error if the verb should be called again.
func (u *upgrade) attempt(c client, task string, limit time.Duration, script string,
	variables ...string) (problem, err error) {
	const maxInterruptions = 5
	counter := filepath.Join(u.work, "attempts-"+task)
	interruptions := parseNumber(readOptional(counter))
	if interruptions >= maxInterruptions {
		return fmt.Errorf("it was interrupted %d times", interruptions), nil
	}
	if err := replaceFile(counter, fmt.Sprint(interruptions+1)); err != nil {
		return nil, err
	}
	limit = min(limit, 7*24*time.Hour)
	timeout := fmt.Sprintf("set transaction_timeout = %d;\n", limit.Milliseconds())
	if problem = c.exec(timeout+script, variables...); problem != nil && c.exec("select") != nil {
		return nil, problem
	}
	return problem, removeAll(counter)
}

func (u *upgrade) updateExtensions(server client) error {
	for _, db := range u.Databases {
		c := server.in(db.name())
		outdated, err := c.sql(`select name from pg_available_extensions
  join pg_extension on extname = name where extversion <> default_version order by oid`)
		if err != nil {
			return err
		}
		for _, name := range lines(outdated) {
			problem, err := u.attempt(c, fmt.Sprint(db.OID, "-", name), 15*time.Minute,
				upgradeScript("update-extension"), "extension="+name)
			if err != nil {
				return err
			}
			if problem != nil {
				u.warn("The extension %s in the database %s keeps its version: %v. Resolve that, "+
					"and run ALTER EXTENSION UPDATE after the upgrade.", name, db.name(), problem)
			}
		}
	}
	return nil
}

// invalidateSQL keeps queries from using the index until REINDEX has succeeded.
func (i staleIndex) invalidateSQL() string {
	return fmt.Sprintf("update pg_index set indisvalid = false where indexrelid = %d;\n", i.OID)
}

// rebuildIndexes relies on REINDEX to run an index's functions as the owner of its table.
func (u *upgrade) rebuildIndexes(server client) error {
	const slowestBytesPerSecond = 100 << 10
	for _, db := range u.Databases {
		c := server.in(db.name())
		for _, index := range db.Indexes {
			if index.Unlogged { // A crash empties the index that an earlier call has built.
				if err := c.exec(index.invalidateSQL()); err != nil {
					return err
				}
			}
			size := u.retired().relationSize(index.TableFile) + u.retired().relationSize(index.File)
			limit := 10*time.Minute + time.Duration(size/slowestBytesPerSecond)*time.Second
			problem, err := u.attempt(c, fmt.Sprint(db.OID, "-", index.OID), limit, fmt.Sprintf(
				`select format('reindex index %%s', indexrelid::regclass) from pg_index
  where indexrelid = %d and not indisvalid \gexec`, index.OID))
			if err != nil {
				return err
			}
			if problem != nil {
				u.warn("The index %s in the database %s is invalid, because the upgrade could not "+
					"rebuild it: %v. Resolve that, and run REINDEX.", index.Name, db.name(), problem)
			}
		}
	}
	return nil
}
