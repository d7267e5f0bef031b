// Recovery in a private server that clients cannot reach, and the detection of corruption.

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// corruptionFile holds the evidence that the data is corrupt. Such data is never rewound.
const corruptionFile = "corruption"

// privateArguments configure a server that uses little memory and removes no WAL. Its cluster name
// is no member's, so the leader does not count its acknowledgements.
func (w wal) privateArguments(settings ...string) []string {
	arguments := []string{"-D", w.dir.path()}
	slots := max(20, len(glob(w.dir.path("pg_replslot", "*"))))
	if len(w.dir.logicalSlots()) > 0 {
		// A standby with logical slots starts only with hot_standby, which needs the primary's limits.
		settings = append(settings, "hot_standby=on")
		for name, value := range w.limits {
			settings = append(settings, fmt.Sprint(name, "=", value))
		}
	}
	for _, setting := range append([]string{
		"config_file=/dev/null", "hba_file=/db/pg_hba.conf", "ident_file=/dev/null",
		"listen_addresses=", "unix_socket_directories=" + os.Getenv("DB_SCRATCH"),
		"cluster_name=recovery", "hot_standby=off", "shared_buffers=32MB", "huge_pages=off",
		"wal_level=logical", "wal_keep_size=1TB", "min_wal_size=128MB",
		"wal_retrieve_retry_interval=200ms", "log_line_prefix=",
		fmt.Sprint("max_replication_slots=", slots),
		fmt.Sprint("max_prepared_transactions=", w.limits["max_prepared_transactions"]),
	}, settings...) {
		arguments = append(arguments, "-c", setting)
	}
	return arguments
}

// recoverPrivately runs a standby until it exits or shouldStop is true, and returns its log.
func (w wal) recoverPrivately(shouldStop func(server) bool, settings ...string) (string, error) {
	if err := touch(w.dir.path("standby.signal")); err != nil {
		return "", err
	}
	var log strings.Builder
	postgres := exec.Command("postgres", w.privateArguments(settings...)...)
	postgres.Stderr = &log
	if err := postgres.Start(); err != nil {
		return "", err
	}
	var exited atomic.Bool
	go waitUntil(24*time.Hour, func() bool {
		if srv, _ := w.dir.server(); !exited.Load() && shouldStop(srv) {
			_ = postgres.Process.Signal(syscall.SIGQUIT)
		}
		return exited.Load()
	})
	_ = postgres.Wait() // The log has the outcome.
	exited.Store(true)
	return log.String(), nil
}

// corruptionEvidence returns the fatal log message that proves damaged data, or "".
// A full disk, an I/O error or a lack of memory proves nothing.
func corruptionEvidence(log string) string {
	return regexp.MustCompile(`(?m)^(FATAL|PANIC):  (` + strings.Join([]string{
		`could not locate (a valid|required) checkpoint record`,
		`could not find redo location`,
		`invalid page in block|\d+ invalid pages among blocks`,
		`WAL contains references to invalid pages`,
		`corrupted (page|line|item) `,
		`invalid (lp|max offset number)`,
		`.*has wrong magic`,
		`.*(checksum mismatch|wrong checksum|incorrect checksum)`,
		`required WAL directory .* does not exist`,
		`could not access status of transaction.*\nDETAIL: .*(No such file|read too few bytes)`,
	}, "|") + `).*`).FindString(log)
}

// printCorruption prints proof that PostgreSQL cannot recover the data, or nothing. After repeated
// failed starts it repeats the recovery privately, where no client can forge a log message.
func printCorruption(request) error {
	const failedStarts, shortest, longest = 2, time.Second, 40 * time.Second
	if parseNumber(readOptional(inRunDir(startCountFile))) < failedStarts {
		return nil
	}
	w, err := liveData().wal()
	if err != nil {
		return err
	}
	if w.isBackup {
		return nil // pg_basebackup has just verified this data.
	}
	if w.state == "shut down" {
		// Recovery would delete unlogged tables.
		if err := saveUnlogged(w); err != nil && !errors.Is(err, errWALTruncated) {
			return err
		}
	}
	start := time.Now()
	var isTruncated atomic.Bool
	log, err := w.recoverPrivately(func(srv server) bool {
		if time.Since(start) < shortest {
			return false
		}
		_, err := w.promotionPoint(srv.startup().segment, 0)
		if errors.Is(err, errWALTruncated) {
			isTruncated.Store(true)
		}
		isIdle := srv.startup().state == "S" && !errors.Is(err, errReplaying)
		return isIdle || time.Since(start) > longest
	})
	evidence := corruptionEvidence(log)
	if isTruncated.Load() {
		evidence = errWALTruncated.Error()
	}
	if err != nil || evidence == "" {
		return err
	}
	fmt.Println(evidence)
	return replaceFile(inRunDir(corruptionFile), evidence)
}
