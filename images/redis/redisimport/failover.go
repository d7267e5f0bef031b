// Detects a source that a failover has replaced without fencing it (ADR 69). Such a server still
// has the role master, but lacks the applications' newer writes.

package main

import (
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
)

// A replica acknowledges once per second. INFO lists an unreachable one until repl-timeout.
const maxReplicaLagSeconds = 10

// replicas is what the import has observed about the source's replicas, in all attempts.
type replicas struct {
	Seen []string
	// The missing replicas that the user knows about, and the attempt and the cutover that have
	// reported them.
	Reported         []string
	Attempt, Cutover string
}

// replicaAddresses returns the replicas that INFO lists as online, and those of them that respond.
func (f fields) replicaAddresses() (online, responding []string) {
	for name, line := range f {
		if it := splitFields(line, ",", "="); strings.HasPrefix(name, "slave") &&
			it["state"] == "online" {
			address := net.JoinHostPort(it["ip"], it["port"])
			online = append(online, address)
			if it.number("lag") <= maxReplicaLagSeconds {
				responding = append(responding, address)
			}
		}
	}
	return online, responding
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(it string) bool {
		return slices.Contains(others, it)
	})
}

// watchReplicas fails the first cutover after a replica has left, because it may have been
// promoted. Another cutover of the same attempt confirms that the source is the primary.
func watchReplicas(source, target *server, isCutover bool) error {
	info, err := source.info()
	if err != nil {
		return err
	}
	current, err := readState(target)
	online, responding := info.replicaAddresses()
	now := current.Replicas
	if err != nil || len(online)+len(now.Seen) == 0 {
		return err
	}
	if now.Attempt != param("ID") {
		now = replicas{Seen: now.Seen, Attempt: param("ID")}
	}
	now.Seen = slices.Concat(now.Seen, without(online, now.Seen))
	now.Reported = without(now.Reported, responding)
	missing := without(now.Seen, responding)
	if isCutover && len(missing) > len(now.Reported) {
		now.Reported, now.Cutover = missing, param("CUTOVER")
	}
	if !reflect.DeepEqual(now, current.Replicas) {
		current.Replicas = now
		if err := current.write(target); err != nil {
			return err
		}
	}
	if isCutover && len(missing) > 0 && now.Cutover == param("CUTOVER") {
		return fmt.Errorf("replicas have left the source (%.200s), so a failover may have replaced "+
			"it. If the applications use another server, put its host in the Secret and retry the "+
			"import. If they use this one, repeat the cutover", strings.Join(missing, ", "))
	}
	return nil
}

// recordReplicas ignores errors, because the worker has to be called to stay alive, and reports
// an unreachable source or a full Database itself.
func recordReplicas(target *server) {
	if source, err := connectSource(); err == nil {
		_ = watchReplicas(source, target, false)
		_ = source.Close()
	}
}
