// Preserves unlogged tables across a clean restart.
//
// Every server starts as a standby, and recovery deletes the files of unlogged relations. Hard
// links keep them. If the member is elected while the shutdown checkpoint is still its last WAL
// record, it resumes: the standby stops, the files and the control file are put back, and
// PostgreSQL starts as a primary from its clean shutdown. A promotion cannot do this, because
// recovery also resets the LSN counter on which unlogged GiST indexes depend.

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// unloggedResetFile has the time of the promotion, which empties unlogged tables.
const unloggedResetFile = "unlogged-reset"

// savedUnlogged has the layout of a data directory. It is valid only if it has a control file.
func savedUnlogged() dataDir { return dataDir(onVolume("db.unlogged")) }

func (d dataDir) controlPath() string { return d.path("global", "pg_control") }

// shutdownEndPath holds the LSN at which the shutdown checkpoint record ends.
func shutdownEndPath() string { return savedUnlogged().path("shutdown-end") }

// initForks lists one file for each unlogged table, index and sequence.
func (d dataDir) initForks() []string { return glob(d.path("base", "*", "*_init")) }

// unloggedFiles selects all segments and forks of unlogged relations, except the init forks.
func unloggedFiles(paths []string) []string {
	present := map[string]bool{}
	for _, path := range paths {
		present[path] = true
	}
	var selected []string
	for _, path := range paths {
		directory, name := filepath.Split(path)
		name, _, _ = strings.Cut(name, ".")
		relation, fork, _ := strings.Cut(name, "_")
		if fork != "init" && present[directory+relation+"_init"] {
			selected = append(selected, path)
		}
	}
	return selected
}

func discardSavedUnlogged() error {
	return removeAll(savedUnlogged().controlPath(), savedUnlogged().path())
}

// canResume reports whether files are saved and nothing was added to the WAL since then.
func canResume() (bool, error) {
	if !exists(savedUnlogged().controlPath()) {
		return false, nil
	}
	saved, err := savedUnlogged().control()
	if err != nil {
		logf("the saved unlogged tables are unusable: %v", err)
		return false, nil
	}
	w, err := liveData().wal()
	if err != nil || saved.systemID != w.systemID || saved.checkpoint != w.checkpoint {
		return false, err
	}
	end, err := w.end()
	shutdown := position{saved.timeline, parseLSN(readOptional(shutdownEndPath()))}
	return end == shutdown && w.newestHistory <= saved.timeline, err
}

// saveUnlogged runs before every start.
func saveUnlogged(w wal) error {
	saved := savedUnlogged()
	if isSaved, err := canResume(); isSaved || err != nil {
		return err
	}
	if err := discardSavedUnlogged(); err != nil || w.state != "shut down" {
		return err
	}
	files := unloggedFiles(glob(w.dir.path("base", "*", "*")))
	if len(files) == 0 {
		return nil
	}
	end, err := w.end()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(saved.path("global"), 0o700); err != nil {
		return err
	}
	if err := linkFiles(files, w.dir, saved); err != nil {
		return err
	}
	if err := replaceFile(shutdownEndPath(), end.lsn.String()); err != nil {
		return err
	}
	return copyFile(w.dir.controlPath(), saved.controlPath())
}

// restoreCleanShutdown undoes the start as a standby. It can be interrupted at any point.
func restoreCleanShutdown() error {
	saved, data := savedUnlogged(), liveData()
	if possible, err := canResume(); !possible {
		return fmt.Errorf("the data changed after the shutdown (%v)", err)
	}
	if err := linkFiles(glob(saved.path("base", "*", "*")), saved, data); err != nil {
		return err
	}
	if err := copyFile(saved.controlPath(), data.controlPath()); err != nil {
		return err
	}
	if err := discardSavedUnlogged(); err != nil {
		return err
	}
	// The saved files must not reappear after a power loss, when they may have been modified.
	if err := fsync(volumeDir); err != nil {
		return err
	}
	return removeAll(data.path("standby.signal"))
}

// linkFiles creates durable hard links at the same relative paths in another data directory.
func linkFiles(files []string, from, to dataDir) error {
	for _, file := range files {
		target := to.path(strings.TrimPrefix(file, from.path()))
		if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
			return err
		}
		if err := removeAll(target); err != nil {
			return err
		}
		if err := os.Link(file, target); err != nil {
			return err
		}
	}
	for _, directory := range append(glob(to.path("base", "*")), to.path("base")) {
		if err := fsync(directory); err != nil {
			return err
		}
	}
	return nil
}

func copyFile(from, to string) error {
	content, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return replaceFile(to, string(content))
}
