package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestHealth(t *testing.T) {
	all := []int32{1, 2, 3}
	for reason, test := range map[string]struct {
		leader             int32
		isr, missingVoters []int32
		cluster            string
	}{
		"":                          {1, all, nil, "ok"},
		"PartitionsUnderReplicated": {1, all[:2], nil, "degraded"},
		"MembersMissing":            {1, all[:2], all[2:], "degraded"},
		"PartitionsOffline":         {-1, nil, all[2:], "partlyLost"},
	} {
		topic := kmsg.MetadataResponseTopic{Topic: new("orders")}
		topic.Partitions = []kmsg.MetadataResponseTopicPartition{
			{Leader: test.leader, Replicas: all, ISR: test.isr},
		}
		p := &poll{}
		got := p.assess(view{missingVoters: test.missingVoters}, []kmsg.MetadataResponseTopic{topic})
		if got["cluster"] != test.cluster || strings.Join(got["reasons"].([]string), "") != reason ||
			got["ready"] != true {
			t.Errorf("%s: got %v", reason, got)
		}
	}
}

func TestOutdatedDefaultFactorNeedsRestart(t *testing.T) {
	propertiesFile = t.TempDir() + "/server.properties"
	for _, test := range []struct {
		properties, states, pending string
	}{
		{"# derived replication factor: 1 a b\nc=d", "joined joined joined", "a b"},
		{"# derived replication factor: 3 a\n", "joined joined leaving", "a"},
		{"# derived replication factor: 3 a\n", "joined joined joined joining", ""},
		{"default.replication.factor=1\n", "joined joined joined", ""},
	} {
		os.WriteFile(propertiesFile, []byte(test.properties), 0o600)
		p := &poll{}
		for _, state := range strings.Fields(test.states) {
			p.members = append(p.members, member{component: "data", state: state})
		}
		if got := p.pendingRestart(); strings.Join(got, " ") != test.pending {
			t.Errorf("%v: got %q", test, got)
		}
	}
}

func TestRestoreWarnings(t *testing.T) {
	renumberedFile, unrestoredFile = t.TempDir()+"/renumbered", t.TempDir()+"/unrestored"
	os.WriteFile(renumberedFile, []byte("orders\n"), 0o600)
	os.WriteFile(unrestoredFile, []byte("user legacy\n"), 0o600)
	p := &poll{}
	p.warnOfRestore()
	got := p.result.Warnings
	if len(got) != 2 || !strings.HasSuffix(got[0], "includes user legacy.") ||
		!strings.HasSuffix(got[1], "changed the offsets of topic orders.") {
		t.Errorf("got %q", got)
	}
	os.Chtimes(renumberedFile, time.Time{}, time.Now().Add(-restoreWarningAge-time.Hour))
	if got := recentLines(renumberedFile); got != nil {
		t.Errorf("an old list is still reported: %q", got)
	}
}

func TestMinimumMemoryWhileStarting(t *testing.T) {
	p := &poll{settings: map[string]string{"heap": "1073741824"}}
	got := p.report("starting", "unknown", "Loading", "")
	if got["minimumMemoryBytes"] != int64(1<<30+offHeapBytes) || got["ready"] != false {
		t.Errorf("got %v", got)
	}
}
