// Detects a source that a failover has replaced without fencing it (ADR 69). Such a server still
// has the role master, but lacks the applications' newer writes.

package main

import (
	"fmt"
	"strconv"
)

// A replica acknowledges once per second. INFO lists an unreachable one until repl-timeout.
const maxReplicaLagSeconds = 10

// replicas is what the import has observed about the source's replicas, in all attempts.
type replicas struct {
	Host     string
	Expected int
	// How many missing replicas the user knows about, and the cutover that has reported them.
	Reported   int
	ReportedBy string
}

// countReplicas returns the replicas that INFO lists as online, and those of them that respond.
func (f fields) countReplicas() (online, responding int) {
	for i := range int(min(f.number("connected_slaves"), int64(len(f)))) {
		if it := splitFields(f["slave"+strconv.Itoa(i)], ",", "="); it["state"] == "online" {
			online++
			if it.number("lag") <= maxReplicaLagSeconds {
				responding++
			}
		}
	}
	return online, responding
}

// watchReplicas fails the first cutover after a replica has left, because it may have been
// promoted. Another cutover confirms that the source is still the primary.
func watchReplicas(target *server, isCutover bool) error {
	source, err := connectSource()
	if err != nil {
		return err
	}
	defer source.Close()
	info, err := source.info()
	if err != nil {
		return err
	}
	current, err := readState(target)
	if err != nil {
		return err
	}
	now := current.Replicas
	if host := param("HOST") + ":" + param("PORT"); now.Host != host {
		now = replicas{Host: host}
	}
	online, responding := info.countReplicas()
	now.Expected = max(now.Expected, online)
	missing := now.Expected - responding
	if isCutover && missing > now.Reported {
		now.ReportedBy = param("CUTOVER")
	}
	if isCutover || missing < now.Reported {
		now.Reported = missing
	}
	if now != current.Replicas {
		current.Replicas = now
		if err := current.write(target); err != nil {
			return err
		}
	}
	if isCutover && missing > 0 && now.ReportedBy == param("CUTOVER") {
		return fmt.Errorf("only %d of the source's %d replicas respond. If one was promoted, the "+
			"source lacks the newer writes: put the new primary's host in the Secret, and retry "+
			"the import. If the applications still use this server, repeat the cutover",
			responding, now.Expected)
	}
	return nil
}
