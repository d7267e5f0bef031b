// Converts data of the previous major version with pg_upgrade.
//
// pg_upgrade runs on a shadow of the data directory, which has copies of the catalogs and hard
// links to the users' relations. Nothing writes to those relations before the commit point, so a
// rollback only removes the work directory. The commit point moves the old data directory away.
// From then on the upgrade can only be completed (upgrade_finish.go) or replaced by a clone.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

type upgrade struct {
	inventory
	data    dataDir
	work    string
	control controlFile // of the old data
	newICU  string
}

func liveUpgrade() *upgrade { return &upgrade{data: liveData(), work: onVolume("db.upgrade")} }

func (u *upgrade) shadow() dataDir    { return dataDir(filepath.Join(u.work, "shadow")) }
func (u *upgrade) converted() dataDir { return dataDir(filepath.Join(u.work, "new")) }
func (u *upgrade) retired() dataDir   { return dataDir(filepath.Join(u.work, "old")) }

func (u *upgrade) inventoryPath() string { return filepath.Join(u.work, "inventory.json") }

func (u *upgrade) isConverted() bool { return u.data.major() == imageTemplate.major() }

// isUnfinished is true between the commit point and the end. The verb prepare has the same test.
func (u *upgrade) isUnfinished() bool {
	return exists(u.retired().path()) && exists(u.converted().path())
}

// lockUntilExit is like `alone` in sdk.sh.
func lockUntilExit(name string) error {
	const exitBusy = 12
	file, err := syscall.Open(inRunDir(name+".lock"), syscall.O_CREAT|syscall.O_CLOEXEC, 0o600)
	if err == nil && syscall.Flock(file, syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		return failure(exitBusy, "Busy", "another call of %s is running", name)
	}
	return err
}

func upgradeData(req request) (result, error) {
	u := liveUpgrade()
	if err := lockUntilExit("upgrade-data"); err != nil {
		return result{}, err
	}
	if _, err := u.data.server(); err == nil {
		return result{}, failure(exitEngineState, "Running", "stop PostgreSQL on %s first", req.self.id)
	}
	switch {
	case exists(stalePath()), u.data.major() == "" && !u.isUnfinished():
		return result{}, failure(exitConflict, "NoData", "%s has no data to upgrade", req.self.id)
	case u.isConverted():
		return result{Warnings: upgradeWarnings()}, removeAll(u.work)
	case !u.isUnfinished():
		err := inOrder(func() error { return u.checkMember(req) }, u.stopIfBlocked,
			shutDownAsPrimary, spoolRemainingWAL, u.convert)
		if err != nil && !u.isUnfinished() {
			return result{}, refusal(req.self.id, u.rollBack(err),
				"The data was not converted. Resolve the problem, and upgrade again.")
		}
	}
	if err := u.finish(); err != nil {
		return result{}, later("the upgrade of %s is unfinished and will resume: %v", req.self.id, err)
	}
	return result{Changed: true, Warnings: u.Warnings}, nil
}

// upgradeRestored converts the data that the verb restore has recovered.
func upgradeRestored(request) (result, error) {
	const exitUnsupported = 21
	u := &upgrade{data: dataDir(onVolume("restore/db")), work: onVolume("restore/upgrade")}
	major := u.data.major()
	if err := u.convert(); err != nil {
		return result{}, failure(exitUnsupported, "UpgradeFailed", "cannot convert the backup to "+
			"PostgreSQL %s. Restore it with spec.version %s, and upgrade afterwards. %s",
			imageTemplate.major(), major, u.rollBack(err))
	}
	return result{Changed: true}, u.finish()
}

// rollBack returns the reason for the user.
func (u *upgrade) rollBack(cause error) string {
	if err := removeAll(u.work); err != nil {
		logf("%v", err) // The verb prepare tries again.
	}
	if !errors.Is(cause, errBlocked) {
		u.block("%v.", cause)
	}
	return strings.Join(u.Blockers, " ")
}

// shutDownAsPrimary reaches the only state that pg_upgrade accepts, in the same ways as promote.
func shutDownAsPrimary() error {
	resumes, err := canResume()
	if resumes && err == nil {
		return restoreCleanShutdown()
	}
	w, walErr := liveData().wal()
	if err != nil || walErr != nil {
		return errors.Join(err, walErr)
	}
	if err := discardSavedUnlogged(); err != nil || w.state == "shut down" {
		return err
	}
	err = errors.Join(w.removeUnreachedTimelines(), removeAll(w.dir.path("postmaster.pid")))
	if err != nil {
		return err
	}
	settings := append(w.limitSettings(), "autovacuum=off", "max_logical_replication_workers=0")
	if exists(onVolume("spool")) {
		settings = append(settings, "archive_mode=always", "archive_command=/db/lib/spool %p %f")
	}
	log, err := w.recoverPrivately(func(srv server) bool {
		if isPromoted() {
			srv.postmaster.signal(syscall.SIGINT)
		} else if srv.startup().pid != 0 {
			_, _ = run("pg_ctl", "promote", "--no-wait", "--pgdata", w.dir.path())
		}
		return false
	}, settings...)
	if control, _ := w.dir.control(); err == nil && control.state != "shut down" {
		err = fmt.Errorf("PostgreSQL cannot recover the data: %s", lastLines(log))
	}
	return err
}

// spoolRemainingWAL saves the segments for which the archive_command has not succeeded yet.
func spoolRemainingWAL() error {
	for _, status := range glob(liveData().path("pg_wal", "archive_status", "*.ready")) {
		name := strings.TrimSuffix(filepath.Base(status), ".ready")
		if path := liveData().path("pg_wal", name); exists(path) {
			if _, err := run("/db/lib/spool", path, name); err != nil {
				return fmt.Errorf("the WAL segment %s cannot be archived: %w", name, err)
			}
		}
	}
	return nil
}

// convert runs all steps up to the commit point.
func (u *upgrade) convert() error {
	return inOrder(u.createCluster, u.inspectShadow, u.prepareTemplate, u.stopIfBlocked,
		u.createShadow,
		func() error {
			return u.runPgUpgrade(u.shadow(), "--old-port", privatePort,
				"--old-options", serverOptions("fsync=off", u.lockSetting()))
		},
		u.advanceTimeline,
		func() error { return u.converted().withServer(u.restoreOptions(), u.adjustCatalogs) },
		u.commit)
}

// createCluster initializes the new cluster. pg_upgrade copies the locale and the encoding.
func (u *upgrade) createCluster() (err error) {
	if u.control, err = u.data.control(); err != nil {
		return err
	}
	if err := removeAll(u.work, onVolume("db.rehearsal")); err != nil {
		return err
	}
	if err := u.requireSpace(64 << 20); err != nil {
		return err
	}
	checksums := "--no-data-checksums"
	if u.control.hasChecksums {
		checksums = "--data-checksums"
	}
	_, err = privateClient().run("", "initdb", "--no-sync", "--username=postgres", "--auth=reject",
		"--encoding=UTF8", "--locale=C.UTF-8", "--set=huge_pages=off", "--set=shared_buffers=16MB",
		checksums, fmt.Sprint("--wal-segsize=", int(u.control.segmentSize>>20)), u.converted().path())
	if err != nil {
		return err
	}
	return u.converted().withServer(serverOptions("fsync=off"), func(c client) (err error) {
		u.newICU, err = c.sql(icuVersionSQL)
		return err
	})
}

// prepareTemplate changes template0, from which pg_upgrade creates each database.
//
// The verb found creates pg_stat_statements in single-user mode, which assigns the OIDs of built-in
// objects. pg_dump therefore expects that extension to exist in the new cluster.
func (u *upgrade) prepareTemplate() error {
	const firstUserOID = 16384
	var script string
	for _, db := range u.Databases {
		for _, it := range db.Extensions {
			if it.OID < firstUserOID && it.Name == "pg_stat_statements" {
				script = fmt.Sprintf("create extension %s version '%s'\n", it.Name, it.Version)
			}
		}
	}
	_, err := privateClient().run(script, imageTemplate.installed("bin", "postgres"), "--single",
		"-F", "-D", u.converted().path(), "--exit_on_error=on", "--min_wal_size=128MB", "template0")
	if err != nil {
		return err
	}
	return u.converted().withServer(serverOptions("fsync=off"), func(c client) error {
		if err := u.checkExtensions(c); err != nil {
			return err
		}
		return c.execInTemplate(upgradeScript("suspend-functions"))
	})
}

// lockSetting provides at least the old server's locks with the default of 100 connections.
func (u *upgrade) lockSetting() string {
	locks := u.control.limits["max_locks_per_transaction"] * u.control.limits["max_connections"]
	return fmt.Sprint("max_locks_per_transaction=", 64+locks/100)
}

// newServerOptions preload the user's libraries, because some extensions do not load otherwise.
func (u *upgrade) newServerOptions(settings ...string) string {
	return serverOptions(append(settings, "io_method=sync", "max_active_replication_origins=100",
		"shared_preload_libraries="+setting("shared_preload_libraries"))...)
}

func (u *upgrade) restoreOptions() string {
	return u.newServerOptions("fsync=off", u.lockSetting())
}

// inspectShadow uses a standby, which changes no rows: the catalogs' files are not known yet, so
// they are still shared with the old data.
func (u *upgrade) inspectShadow() error {
	if err := u.createShadow(); err != nil {
		return err
	}
	if err := touch(u.shadow().path("standby.signal")); err != nil {
		return err
	}
	options := serverOptions(append(u.control.limitSettings(), "fsync=off")...)
	return u.shadow().withServer(options, u.inspect)
}

// relationOf removes the fork and the segment number from the path of a relation's file.
func relationOf(file string) string {
	if end := strings.IndexAny(file, "._"); end >= 0 {
		return file[:end]
	}
	return file
}

func (u *upgrade) createShadow() error {
	if err := removeAll(u.shadow().path()); err != nil {
		return err
	}
	isCatalog := map[string]bool{}
	for _, db := range u.Databases {
		for _, file := range db.CatalogFiles {
			isCatalog[file] = true
		}
	}
	// The shutdown checkpoint is the only record that is read. It can span two segments.
	first := u.control.segmentName(u.control.timeline, u.control.checkpoint)
	last := u.control.segmentName(u.control.timeline, u.control.checkpoint+1024)
	files := os.DirFS(u.data.path())
	return fs.WalkDir(files, ".", func(file string, it fs.DirEntry, err error) error {
		name, from, to := filepath.Base(file), u.data.path(file), u.shadow().path(file)
		switch {
		case err != nil:
			return err
		case strings.HasPrefix(file, "pg_tblspc/"):
			return errors.New("tablespaces are not supported")
		case strings.HasPrefix(file, "pg_replslot/"),
			file == "standby.signal", file == "postmaster.pid", file == "postgresql.auto.conf",
			filepath.Dir(file) == "pg_wal" && len(name) >= 24 && name != first && name != last:
			return nil
		case it.IsDir():
			return os.Mkdir(to, 0o700)
		case strings.HasPrefix(file, "base/") && parseNumber(relationOf(name)) != 0 &&
			!isCatalog[relationOf(file)]:
			return os.Link(from, to)
		}
		return copyWithoutSync(from, to)
	})
}

func copyWithoutSync(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(target, source)
	return errors.Join(err, target.Close())
}

// advanceTimeline makes the names of new WAL files sort after all old ones, which may still be in
// a spool. pg_upgrade continues after the old end of the WAL, but on timeline 1.
func (u *upgrade) advanceTimeline() error {
	old, err := u.data.wal()
	if err != nil {
		return err
	}
	timeline := max(old.newestTimeline(), old.newestHistory) + 1
	// A member with the old data can report the end of the segment as its position.
	first := old.segmentName(timeline, old.checkpoint+2*old.segmentSize)
	if _, err := run("pg_resetwal", "--next-wal-file", first, u.converted().path()); err != nil {
		return err
	}
	// Replication requires a history file for every timeline but the first.
	return replaceFile(wal{dir: u.converted()}.historyPath(timeline),
		fmt.Sprintf("%d\t%s\tmajor upgrade\n", old.timeline, old.checkpoint))
}

func (u *upgrade) adjustCatalogs(c client) error {
	for _, db := range u.Databases {
		extensions, err := json.Marshal(db.Extensions)
		if err != nil {
			return err
		}
		script := upgradeScript("resume-functions") + upgradeScript("adjust-catalog")
		for _, index := range db.Indexes {
			script += index.invalidateSQL()
		}
		if err := c.in(db.name()).exec(script, "extensions="+string(extensions)); err != nil {
			return err
		}
	}
	return c.execInTemplate(upgradeScript("resume-functions") +
		"drop extension if exists pg_stat_statements;\n")
}

func (u *upgrade) commit() error {
	unused := append(glob(u.converted().path("pg_*.conf")), u.converted().path(settingsFile),
		u.converted().path("pg_upgrade_output.d"), u.shadow().path())
	encoded, err := json.Marshal(u.inventory)
	if err != nil {
		return err
	}
	return inOrder(
		func() error { return removeAll(unused...) },
		func() error { return replaceFile(u.inventoryPath(), string(encoded)) },
		syncVolume,
		func() error { return os.Rename(u.data.path(), u.retired().path()) })
}

func syncVolume() error {
	_, err := run("sync", "--file-system", volumeDir)
	return err
}

// abandonUpgrade turns an unfinished upgrade into stale data, which a clone then replaces.
func abandonUpgrade(leader conninfo) error {
	u := liveUpgrade()
	if u.isUnfinished() {
		err := inOrder(
			func() error { return verifySource(leader) },
			func() error { return replaceFile(stalePath(), "") },
			func() error { return renameDurably(u.converted().path(), u.data.path()) })
		if err != nil {
			return retryAfter(60, "keeping this member's partly upgraded data: %v", err)
		}
	}
	return removeAll(u.work, upgradeWarningsPath())
}
