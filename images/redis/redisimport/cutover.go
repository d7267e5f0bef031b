package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"
)

// quietPeriod is the minimum time for which `finalize` watches the source for writes.
const quietPeriod = time.Second

// reportProgress publishes an intermediate output. The agent ignores an incomplete file.
func reportProgress(progress output) error {
	text, _ := json.Marshal(progress)
	_ = os.WriteFile(param("PROGRESS_FILE"), text, 0o600)
	return nil
}

// compare also finds the problems that would otherwise fail `finalize` during the downtime.
func compare(target *server) error {
	source, err := connectSource()
	if err != nil {
		return err
	}
	if !isLive() {
		// An aborted cutover may have left no memory for the libraries.
		if err := stopWorker(); err != nil {
			return err
		}
		if err := discardKeys(target); err != nil {
			return err
		}
	}
	if err := watchReplicas(source, target, true); err != nil {
		return err
	}
	if err := copyLibraries(source, target); err != nil {
		return err
	}
	if isLive() {
		_, err = askWorker("compare", reportProgress)
	} else {
		_, err = inspectKeys(source, allKeys)
	}
	return err
}

// writeDetector uses the command statistics. Unlike invalidation messages and the replication
// offset, they include consumer groups and exclude expiry.
type writeDetector struct {
	source, target *server
	info           fields
	checkedAt      time.Time
	err            error
}

// check fails if the source has run a write command since the detector was created.
func (d *writeDetector) check() error {
	if d.err == nil {
		d.err, d.checkedAt = d.findWrite(), time.Now()
	}
	return d.err
}

func (d *writeDetector) findWrite() error {
	now, err := sourceInfoSince(d.source, d.info)
	if err != nil {
		return err
	}
	for _, name := range now.commandsSince(d.info) {
		if name == "function|load" {
			continue // A linked Database records heartbeats. Libraries are copied last.
		}
		// The source does not describe commands that it has renamed.
		for _, s := range []*server{d.source, d.target} {
			flags, err := commandFlags(s, name)
			if err != nil {
				return err
			}
			if slices.Contains(flags, "write") {
				return fmt.Errorf("the source still receives writes (%.40s). Stop all "+
					"applications and workers, and repeat the cutover", strings.ToUpper(name))
			}
		}
	}
	d.info = now
	return nil
}

func commandFlags(s *server, name string) (flags []string, err error) {
	commands, err := redis.Values(s.Do("COMMAND", "INFO", name))
	if err == nil && len(commands) == 1 && commands[0] != nil {
		parts, _ := commands[0].([]any)
		_, err = redis.Scan(parts, nil, nil, &flags)
	}
	return flags, err
}

func (d *writeDetector) report(progress output) error {
	if time.Since(d.checkedAt) < quietPeriod {
		return nil
	}
	return cmp.Or(d.check(), reportProgress(progress))
}

// copyRemainder returns the run ID of the server from which the data was copied.
func copyRemainder(report func(output) error) (string, error) {
	if isLive() {
		result, err := askWorker("finalize", report)
		return result.SourceRun, err
	}
	if err := stopWorker(); err != nil {
		return "", err
	}
	c := &copier{report: report}
	if err := c.copyAll(); err != nil {
		return "", err
	}
	return c.sourceInfo["run_id"], c.compareAll()
}

func finalize(target *server) error {
	source, err := connectSource()
	if err != nil {
		return err
	}
	if err := watchReplicas(source, target, true); err != nil {
		return err
	}
	sourceInfo, sourceErr := source.info()
	targetInfo, targetErr := target.info()
	if err := errors.Join(sourceErr, targetErr, checkKeyAccess(source)); err != nil {
		return err
	}
	began := time.Now()
	writes := writeDetector{source: source, target: target, info: sourceInfo, checkedAt: began}
	sourceRun, err := copyRemainder(writes.report)
	if err != nil {
		return cmp.Or(writes.check(), err)
	}
	if sourceRun != sourceInfo["run_id"] {
		return cmp.Or(stopWorker(), errors.New("the source's host now leads to another server. "+
			"Repeat the cutover, which uses a new copy"))
	}
	if err := copyLibraries(source, target); err != nil {
		return err
	}
	time.Sleep(quietPeriod - time.Since(began))
	if err := writes.check(); err != nil {
		return err
	}
	if targetInfo, err = targetInfoSince(target, targetInfo); err != nil {
		return err
	}
	if err := compareCounts(writes.info, targetInfo); err != nil {
		return errors.Join(err, stopWorker())
	}
	result, err := readState(target)
	if err != nil {
		return err
	}
	result.Phase, result.Cutover = finalized, param("CUTOVER")
	result.RunID, result.Evictions = targetInfo["run_id"], targetInfo.number("evicted_keys")
	if err := cmp.Or(result.commit(target), writes.check()); err != nil {
		return errors.Join(err, beginCopying(target, result))
	}
	return nil
}

// compareCounts compares the numbers of permanent keys. Each server expires the others by itself.
func compareCounts(sourceInfo, targetInfo fields) error {
	originals, copies := sourceInfo.databases(), targetInfo.databases()
	// A hash disappears when its last field expires.
	bounds := func(db fields) (least, most int64) {
		most = db.number("keys") - db.number("expires")
		return most - db.number("subexpiry") - db.number("keys_with_volatile_items"), most
	}
	all := maps.Clone(originals)
	maps.Copy(all, copies)
	for db := range all {
		sourceLeast, sourceMost := bounds(originals[db])
		targetLeast, targetMost := bounds(copies[db])
		if sourceLeast > targetMost || targetLeast > sourceMost {
			return fmt.Errorf("database %d has %d keys without a TTL, but %d at the source. "+
				"Repeat the cutover, which uses a new copy", db, targetMost, sourceMost)
		}
	}
	return nil
}

func open(target *server, current state) error {
	if current.Phase != opened {
		if current.Phase != finalized || current.ID != param("ID") ||
			current.Cutover != param("CUTOVER") {
			return refuse("the result of this cutover is lost or outdated. Repeat the cutover")
		}
		if err := stopWorker(); err != nil {
			return err
		}
		info, err := target.info()
		if err != nil {
			return err
		}
		if info["run_id"] != current.RunID {
			current.Evictions = 0
		}
		if info.number("evicted_keys") != current.Evictions {
			return refusal{errMemory}
		}
	}
	return state{Phase: opened}.commit(target)
}
