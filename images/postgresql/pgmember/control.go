// The control file.

package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

type controlFile struct {
	systemID         string
	state            string
	checkpoint       lsn
	redo             lsn    // where recovery from the checkpoint starts
	timeline         uint64 // of the checkpoint
	minRecoveryPoint lsn
	segmentSize      lsn
	hasChecksums     bool
	limits           map[string]int // the settings of the server that wrote the WAL
}

// limitLabels maps each setting that may not be below the primary's to its pg_controldata label.
var limitLabels = map[string]string{
	"max_connections":           "max_connections setting",
	"max_locks_per_transaction": "max_locks_per_xact setting",
	"max_prepared_transactions": "max_prepared_xacts setting",
	"max_wal_senders":           "max_wal_senders setting",
	"max_worker_processes":      "max_worker_processes setting",
}

// control reads the control file. It retries, because a concurrent write can tear a read.
func (d dataDir) control() (control controlFile, err error) {
	waitUntil(100*time.Millisecond, func() bool {
		prepared, stderr := command("pg_controldata", d.path())
		output, exit := prepared.Output()
		control, err = parseControl(string(output))
		// A wrong checksum is only a warning.
		if exit != nil || strings.Contains(stderr.String(), "calculated CRC") {
			err = fmt.Errorf("cannot read global/pg_control: %s", lastLines(stderr.String()))
		}
		return err == nil
	})
	return control, err
}

func parseControl(output string) (controlFile, error) {
	fields := parseFields(output)
	control := controlFile{
		systemID:         fields["Database system identifier"],
		state:            fields["Database cluster state"],
		checkpoint:       parseLSN(fields["Latest checkpoint location"]),
		redo:             parseLSN(fields["Latest checkpoint's REDO location"]),
		timeline:         parseNumber(fields["Latest checkpoint's TimeLineID"]),
		minRecoveryPoint: parseLSN(fields["Minimum recovery ending location"]),
		segmentSize:      lsn(parseNumber(fields["Bytes per WAL segment"])),
		hasChecksums:     fields["Data page checksum version"] != "0",
		limits:           map[string]int{},
	}
	for name, label := range limitLabels {
		control.limits[name] = int(parseNumber(fields[label]))
	}
	if fields["WARNING"] != "" || control.checkpoint == 0 || control.segmentSize == 0 {
		return control, fmt.Errorf("global/pg_control is damaged: %s", fields["WARNING"])
	}
	return control, nil
}

// parseFields parses lines of the form "label: value".
func parseFields(text string) map[string]string {
	fields := map[string]string{}
	for _, line := range lines(text) {
		label, value, _ := strings.Cut(line, ":")
		fields[label] = strings.TrimSpace(value)
	}
	return fields
}

// parseNumber returns 0 for anything but a decimal number.
func parseNumber(text string) uint64 {
	number, _ := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	return number
}

// parseConfig parses configuration that this image wrote. The last value of a setting wins.
func parseConfig(text string) map[string]string {
	settings := map[string]string{}
	for _, line := range lines(text) {
		if name, value, found := strings.Cut(line, " = "); found {
			settings[name] = strings.Trim(value, "'")
		}
	}
	return settings
}
