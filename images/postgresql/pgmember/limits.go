// Limits such as max_connections, which cannot be lower on a standby than on its primary.
//
// Every server starts as a standby, so it starts with the limits in the control file if those are
// higher. To lower them, the next promoted server restarts once as a primary, which writes the new
// values to the WAL. Each standby then asks for a restart when it has replayed that record.

package main

import (
	"fmt"
	"os"
	"sort"
	"strings"
	"time"
)

const (
	// lowerLimitsFile has the configured values of the limits that the start had to raise.
	lowerLimitsFile = "lower-limits"
	// restartedFile exists once supervise has begun to start a primary with those values.
	restartedFile = "restarted"
)

// raisedLimits returns the configuration lines that replay needs in addition to config.
func (c controlFile) raisedLimits(config string) string {
	raised := ""
	for name, value := range parseConfig(config) {
		if needed, isLimit := c.limits[name]; isLimit && int(parseNumber(value)) < needed {
			raised += fmt.Sprintf("%s = %d\n", name, needed)
		}
	}
	return raised
}

// needsHigherLimits reports whether replay has reached WAL that needs higher limits than the
// server was started with. PostgreSQL then pauses and cannot be promoted until it restarts.
func (c controlFile) needsHigherLimits() bool {
	return c.raisedLimits(readOptional(inRunDir(startedConfigFile))) != ""
}

// recordLowerLimits remembers the values in config that the lines in raised override.
func recordLowerLimits(config, raised string) error {
	if raised == "" {
		return nil
	}
	configured, lower := parseConfig(config), ""
	for name := range parseConfig(raised) {
		lower += fmt.Sprintf("%s = %s\n", name, configured[name])
	}
	return replaceFile(inRunDir(lowerLimitsFile), lower)
}

// overrideLimits sets the limits for the next server, whose other settings are in config.
func overrideLimits(config, limits string) error {
	err := os.WriteFile(liveData().path("postgresql.auto.conf"), []byte(limits), 0o600)
	if err != nil {
		return err
	}
	return replaceFile(inRunDir(startedConfigFile), config+limits)
}

// runWithLowerLimits runs a primary with the configured limits. If it cannot start with them, for
// example because prepared transactions need more, it restores the raised limits and returns false.
func runWithLowerLimits(command []string, stops chan os.Signal) (hasRun bool, err error) {
	config, lower := readOptional(inRunDir(startedConfigFile)), readOptional(inRunDir(lowerLimitsFile))
	if err := overrideLimits(config, lower); err != nil {
		return false, err
	}
	if err := touch(inRunDir(restartedFile)); err != nil {
		return false, err
	}
	wasStopped, exit := runServer(command, stops)
	control, err := liveData().control()
	// A primary updates the control file before it accepts connections.
	raised := control.raisedLimits(lower)
	if wasStopped || exit == nil || err != nil || raised == "" {
		return true, exit
	}
	return false, overrideLimits(config, raised)
}

// restartWithLowerLimits restarts a promoted server if it runs with raised limits, and reports
// whether a primary is running afterwards.
func restartWithLowerLimits() bool {
	srv, _ := liveData().server() // Read first, so that it is never the restarted primary.
	hasRestarted := func() bool { return exists(inRunDir(restartedFile)) }
	if !exists(inRunDir(lowerLimitsFile)) || hasRestarted() {
		return true
	}
	if err := requestResume(srv); err != nil {
		logf("cannot restart with lower limits: %v", err)
		return false
	}
	return waitUntil(8*time.Second, func() bool { return hasRestarted() && isPromoted() })
}

// unappliedLimits returns the limits that are higher in the running server than configured: those
// that a restart would lower, and those that the WAL still requires.
func (c controlFile) unappliedLimits(started, lower string) (restartable, retained []string) {
	running := parseConfig(started)
	for name, value := range parseConfig(lower) {
		switch configured := parseNumber(value); {
		case parseNumber(running[name]) <= configured:
		case uint64(c.limits[name]) <= configured:
			restartable = append(restartable, name)
		default:
			retained = append(retained, name+"="+running[name])
		}
	}
	sort.Strings(restartable)
	sort.Strings(retained)
	return restartable, retained
}

// reportLimits returns the limits that need a restart, and a leader's warning about the others.
func reportLimits(seen observation) (pendingRestart, warnings []string) {
	lower := readOptional(inRunDir(lowerLimitsFile))
	started := readOptional(inRunDir(startedConfigFile))
	hasRestarted := exists(inRunDir(restartedFile))
	if lower == "" || hasRestarted && strings.HasSuffix(started, lower) {
		return nil, nil
	}
	control, err := liveData().control()
	if err != nil {
		return nil, nil
	}
	pendingRestart, retained := control.unappliedLimits(started, lower)
	prefix := "PostgreSQL still uses " + strings.Join(retained, ", ")
	switch {
	case len(retained) == 0 || seen.follows:
	case seen.standby:
		warnings = []string{prefix + ", because a mirror cannot have lower limits than its " +
			"source. Lower them on the source first."}
	case hasRestarted:
		warnings = []string{prefix + ", because it did not start with the configured limits. " +
			"Finish the transactions in pg_prepared_xacts, then restart the Database."}
	}
	return pendingRestart, warnings
}
