package main

import "fmt"

const (
	socketFile = ".s.PGSQL.5432"
	// startedConfigFile is the configuration that the running server was started with.
	startedConfigFile = "started-with"
	// startCountFile counts the starts since the member was last ready.
	startCountFile = "start-count"
	// crashRecoveryFile exists if the running server began with crash recovery. See verbs/backup.
	crashRecoveryFile = "crash-recovery"
	// importCredentials must not stay on a former leader. Each call of `import` writes them again.
	// Their absence also keeps a new leader from skipping changes (pgimport/slots.go).
	importCredentials = "import"
)

// beforeStart prepares the data directory for a start as a standby, whatever it was before.
func beforeStart(request) error {
	data := liveData()
	for _, stale := range []string{socketFile, socketFile + ".lock", "accounts",
		quorumFile, asyncFile, receivedFile, resumeFile, unloggedResetFile, crashRecoveryFile,
		lowerLimitsFile, restartedFile, seedingFile, importCredentials} {
		if err := removeAll(inRunDir(stale)); err != nil {
			return err
		}
	}
	for _, emptied := range []string{slotSyncFile, pauseFile} {
		if err := touch(inRunDir(emptied)); err != nil {
			return err
		}
	}
	starts := parseNumber(readOptional(inRunDir(startCountFile))) + 1
	if err := replaceFile(inRunDir(startCountFile), fmt.Sprint(starts)); err != nil {
		return err
	}
	w, err := data.wal()
	if err != nil {
		return err
	}
	if err := w.removeUnreachedTimelines(); err != nil {
		return err
	}
	if w.minRecoveryPoint == 0 && w.state != "shut down" && !w.isBackup {
		if err := touch(inRunDir(crashRecoveryFile)); err != nil {
			return err
		}
	}
	if err := saveUnlogged(w); err != nil {
		return fmt.Errorf("cannot preserve unlogged tables: %w", err)
	}
	config := readOptional(inRunDir(settingsFile))
	raised := w.raisedLimits(config)
	if err := overrideLimits(config, raised); err != nil {
		return err
	}
	if err := recordLowerLimits(config, raised); err != nil {
		return err
	}
	return touch(data.path("standby.signal"))
}

// removeUnreachedTimelines removes files of timelines from which the standby has no record.
//
// Recovery prefers the newest timeline. A partly received first segment would hide acknowledged
// WAL in the parent's segment, and a history that forks before the end would prevent the start.
func (w wal) removeUnreachedTimelines() error {
	if w.newestHistory <= w.timeline || w.isBackup {
		return nil
	}
	end, err := w.end()
	if err != nil {
		logf("%v", err) // PostgreSQL decides whether it can start.
		return nil
	}
	own := w.history(end.timeline).through(end)
	for timeline := end.timeline + 1; timeline <= w.newestHistory; timeline++ {
		ancestors := w.history(timeline)
		unreached := []string{w.dir.path("pg_wal", w.segmentName(timeline, ancestors.fork().lsn))}
		if lastCommon(own, ancestors) != end {
			unreached = append(unreached, w.historyPath(timeline))
		}
		if err := removeAll(unreached...); err != nil {
			return err
		}
	}
	return nil
}
