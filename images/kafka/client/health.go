package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// db/lib has the same values.
const (
	offHeapBytes = 192 << 20
	workerSocket = "/run/db/mirror.socket"
)

// A restore or an import writes these lists. `health` reports them for restoreWarningAge.
var renumberedFile, unrestoredFile = "/data/renumbered-topics", "/data/unrestored-configuration"

var propertiesFile = "/run/db/server.properties"

const restoreWarningAge = 7 * 24 * time.Hour

// report returns the output. With a fixed heap, the operator must not lower the memory too far.
func (p *poll) report(process, cluster, reason, message string) map[string]any {
	heap, _ := strconv.ParseInt(p.settings["heap"], 10, 64)
	return map[string]any{
		"process": process, "cluster": cluster, "message": message, "reasons": strings.Fields(reason),
		"ready":              slices.Contains([]string{"ok", "degraded", "partlyLost"}, cluster),
		"minimumMemoryBytes": heap + offHeapBytes,
		"pendingRestart":     p.pendingRestart(),
	}
}

func (p *poll) warn(format string, values ...any) {
	p.result.Warnings = append(p.result.Warnings, fmt.Sprintf(format, values...))
}

func (p *poll) health() (map[string]any, error) {
	if p.component == "mirror" {
		if _, err := os.Stat(workerSocket); err != nil {
			return p.report("starting", "unknown", "Loading", ""), nil
		}
		return p.report("up", "ok", "", ""), nil
	}
	p.warnOfRestore()
	local, err := p.connect("127.0.0.1", pollTimeout)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return p.report("starting", "unknown", "Loading",
			"Kafka is loading its logs or waiting for the controller quorum"), nil
	} else if err != nil {
		return p.report("hung", "unknown", "NoAnswer", err.Error()), nil
	}
	cluster, err := p.observe(local)
	if err != nil {
		return p.report("up", "noQuorum", "NoLeader",
			"no active controller is reachable. A majority of controllers must be running"), nil
	} else if !slices.Contains(cluster.serving, p.self) {
		return p.report("up", "unknown", "Fenced",
			"this Kafka node is not ready: it is fenced or behind on cluster metadata"), nil
	}
	metadata := &kmsg.MetadataResponse{}
	// Only one broker needs to check all partitions.
	if p.component == "data" && p.self == slices.Min(cluster.serving) {
		request := kmsg.NewPtrMetadataRequest()
		request.AllowAutoTopicCreation = false
		if metadata, err = send(local, request.RequestWith); err != nil {
			return nil, err
		}
	}
	return p.assess(cluster, metadata.Topics), nil
}

func (p *poll) assess(cluster view, topics []kmsg.MetadataResponseTopic) map[string]any {
	var interrupted, offline []string
	late := 0
	for _, topic := range topics {
		for _, it := range topic.Partitions {
			if len(it.Replicas) < 3 && !strings.HasPrefix(*topic.Topic, "__backlot_") {
				interrupted = append(interrupted, *topic.Topic)
			}
			if it.Leader < 0 {
				offline = append(offline, *topic.Topic)
			}
			if len(it.ISR) < len(it.Replicas) {
				late++
			}
		}
	}
	if len(interrupted) > 0 && len(p.membersOf("data")) > 1 {
		message := "A broker restart interrupts " + nameTopics(interrupted) + ": partitions with " +
			"replication factor 1 go offline, and those with factor 2 reject acks=all writes " +
			"unless min.insync.replicas is 1."
		p.result.Risks = append(p.result.Risks, map[string]string{"on": "restart", "message": message})
	}
	switch {
	case len(offline) > 0:
		return p.report("up", "partlyLost", "PartitionsOffline", fmt.Sprintf(
			"some partitions have no leader (%d in total), including one of topic %s",
			len(offline), slices.Min(offline)))
	case len(cluster.missingVoters) > 0:
		return p.report("up", "degraded", "MembersMissing", fmt.Sprintf(
			"the controllers with these node IDs are unreachable or lagging: %v", cluster.missingVoters))
	case late > 0:
		return p.report("up", "degraded", "PartitionsUnderReplicated",
			fmt.Sprintf("%d partitions are under-replicated", late))
	}
	return p.report("up", "ok", "", "")
}

// nameTopics lists the first five topics for a message.
func nameTopics(names []string) string {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	switch {
	case len(names) == 1:
		return "topic " + names[0]
	case len(names) > 5:
		return "topics " + strings.Join(names[:5], ", ") + " and others"
	}
	return "topics " + strings.Join(names, ", ")
}

// pendingRestart requests a restart if the default replication factors that `render` derived from
// the broker count are outdated. Kafka cannot change them at runtime. New topics would get too few
// replicas after a scale-up, and could not be created after a scale-down.
func (p *poll) pendingRestart() []string {
	staying := slices.DeleteFunc(p.membersOf("data"), func(it member) bool {
		return it.state == "leaving"
	})
	properties, _ := os.ReadFile(propertiesFile)
	rendered, isDerived := strings.CutPrefix(string(properties), "# derived replication factor: ")
	if !isDerived || strings.HasPrefix(rendered, strconv.Itoa(min(3, max(1, len(staying))))) {
		return []string{}
	}
	header, _, _ := strings.Cut(rendered, "\n")
	_, keys, _ := strings.Cut(header, " ")
	return strings.Fields(keys)
}

func recentLines(path string) []string {
	if info, err := os.Stat(path); err != nil || time.Since(info.ModTime()) > restoreWarningAge {
		return nil
	}
	content, _ := os.ReadFile(path)
	return strings.FieldsFunc(string(content), func(it rune) bool { return it == '\n' })
}

func (p *poll) warnOfRestore() {
	if omitted := recentLines(unrestoredFile); len(omitted) > 0 {
		p.warn("The restore omitted configuration that an administrator had set. Recreate what %s "+
			"on this member lists, then delete that file. It includes %s.",
			unrestoredFile, strings.Join(omitted[:min(5, len(omitted))], ", "))
	}
	if topics := recentLines(renumberedFile); len(topics) > 0 {
		p.warn("Applications that store offsets outside Kafka can skip or repeat records. Reset "+
			"them for the topics in %s on this member, then delete that file. The restore or "+
			"import changed the offsets of %s.", renumberedFile, nameTopics(topics))
	}
}
