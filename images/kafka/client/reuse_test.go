package main

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const simulatedRecordBytes = 1000

// newPlanner simulates one topic on two brokers.
func newPlanner(partitions int32) *planner {
	p := &planner{setCall: &setCall{}, starts: offsets{}, ends: offsets{}, now: time.Now()}
	p.Members, p.options.Brokers = []string{"a", "b", "controller"}, map[string]int32{"a": 1, "b": 2}
	topic := kadm.TopicDetail{Topic: "t", Partitions: kadm.PartitionDetails{}}
	for index := range partitions {
		topic.Partitions[index] = kadm.PartitionDetail{Leader: index%2 + 1}
	}
	p.topics, p.Previous = kadm.TopicDetails{"t": topic}, &storedSet{Plan: &plan{}}
	return p
}

// simulateBackup replaces the previous backup, and returns the number of records that were read.
func (p *planner) simulateBackup(t *testing.T) (read int64) {
	p.kept, p.sizes = p.Previous.chains(), map[partitionKey]int64{}
	for _, key := range p.partitions() {
		p.sizes[key] = (p.ends[key] - p.starts[key]) * simulatedRecordBytes
		p.kept[p.id(key)] = p.kept[p.id(key)].after(p.starts[key])
	}
	p.limitFragments()
	p.options.Set = fmt.Sprint(rand.Int64())
	next := &storedSet{Plan: &plan{Reused: p.reusedFiles(), Files: p.newFiles()}}
	for _, file := range p.Previous.Files {
		if _, isReused := next.Plan.Reused[file.Name]; isReused {
			next.Files = append(next.Files, file)
		}
	}
	for _, planned := range next.Plan.Files {
		file := storedFile{Name: planned.Name}
		for _, it := range planned.Spans {
			content := piece{Position: file.Bytes, Bytes: (it.To - it.From) * simulatedRecordBytes}
			copied := extent{span: it.span, piece: content}
			file.Attributes.Extents = append(file.Attributes.Extents, copied)
			file.Bytes, read = file.Bytes+content.Bytes, read+it.To-it.From
		}
		next.Files = append(next.Files, file)
	}
	chains := next.chains()
	for _, key := range p.partitions() {
		extents, end := chains[p.id(key)], p.starts[key]
		for index, it := range extents {
			if it.From > end || index > 0 && it.From != end {
				t.Fatalf("partition %d has a hole or an overlap at %d", key.Partition, end)
			}
			end = it.To
		}
		if end != p.ends[key] {
			t.Fatalf("partition %d ends at %d instead of %d", key.Partition, end, p.ends[key])
		}
	}
	p.Previous = next
	return read
}

func TestManyBackups(t *testing.T) {
	for name, growth := range map[string]func(backup int, partition int32) int64{
		"all partitions grow": func(int, int32) int64 { return 20 },
		"one partition grows": func(backup int, partition int32) int64 {
			return max(0, 20-20*int64(int32(backup%100)^partition))
		},
		"uneven": func(_ int, partition int32) int64 { return 1 << (partition % 17) },
	} {
		p := newPlanner(100)
		var read, written int64
		for backup := range 300 {
			for _, key := range p.partitions() {
				p.ends[key] += growth(backup, key.Partition)
				written += growth(backup, key.Partition)
			}
			read += p.simulateBackup(t)
		}
		var small, extents, stored int64
		for _, file := range p.Previous.Files {
			if stored += file.Bytes; file.Bytes < smallBytes {
				small++
			}
			extents += int64(len(file.Attributes.Extents))
		}
		t.Logf("%s: %d files, %d small, %d extents, read %.2f times, stored %.2f times", name,
			len(p.Previous.Files), small, extents, float64(read)/float64(written),
			float64(stored)/float64(written*simulatedRecordBytes))
		if small > 2*maxSmallFiles+2 || read > 6*written || stored > 2*written*simulatedRecordBytes ||
			extents > 100*2*maxSmallExtents+stored/smallBytes {
			t.Errorf("%s: the backups are too fragmented, or read too much", name)
		}
	}
}

func TestDeletedRecordsExpire(t *testing.T) {
	p, key := newPlanner(1), partitionKey{"t", 0}
	p.ends[key] = 1_000_000
	if p.simulateBackup(t); len(p.Previous.Files) != 4 {
		t.Errorf("a partition of 1 GB has %d files", len(p.Previous.Files))
	}
	p.starts[key] = 400_000
	if read := p.simulateBackup(t); read != 0 || len(p.Previous.Files) != 3 {
		t.Errorf("after retention: read %d records, kept %d files", read, len(p.Previous.Files))
	}
	p.now = p.now.Add(maxStaleAge + time.Hour)
	if read := p.simulateBackup(t); read != 100_000 {
		t.Errorf("the file with deleted records was not replaced: read %d records", read)
	}
}

func TestMissingTombstones(t *testing.T) {
	old := extent{piece: piece{Bytes: 1}, set: "a", Began: 0, Ended: 10, TombstoneMillis: 200}
	for _, test := range []struct {
		name   string
		change func(*extent)
		want   bool
	}{
		{"gaps within delete.retention.ms", func(*extent) {}, false},
		{"no gaps", func(it *extent) { it.HasGaps, it.set, it.Ended = false, "b", 999 }, false},
		{"later gaps", func(it *extent) { it.Ended = 101 }, true},
		{"gaps in another backup", func(it *extent) { it.set = "b" }, true},
		{"a setting that was lower meanwhile", func(it *extent) { it.TombstoneMillis = 99 }, true},
		{"another replica", func(it *extent) { it.LeaderEpoch = 1 }, true},
		{"recent records", func(it *extent) { it.Ended, it.isFresh = 999, true }, false},
		{"rechecked", func(it *extent) { it.Ended, it.isRechecked = 999, true }, false},
	} {
		later := extent{set: "a", HasGaps: true, Ended: 100, TombstoneMillis: 200}
		test.change(&later)
		if got := len(chain{old, later}.unsafeExtents(100)) > 0; got != test.want {
			t.Errorf("%s: got %v", test.name, got)
		}
	}
}

func TestOffsetRanges(t *testing.T) {
	var written offsetRanges
	for _, it := range [][2]int64{{0, 1}, {3, 5}, {6, 7}, {8, 1 << 40}, {1 << 41, 1 << 41}} {
		written.add(it[0], it[1])
	}
	ranges := offsetRanges{encoded: written.encoded}
	for _, offset := range []int64{0, 1, 4, 7, 8, 1<<40 - 1, 1 << 40, 1 << 41} {
		want := offset == 0 || offset == 4 || offset >= 8 && offset < 1<<40
		if ranges.contains(offset) != want {
			t.Errorf("offset %d: want %v", offset, want)
		}
	}
}

func TestGaps(t *testing.T) {
	// Each batch is a first offset, a number of offsets and a number of records.
	for name, test := range map[string]struct {
		batches [][3]int32
		want    bool
	}{
		"dense":                  {[][3]int32{{0, 4, 4}, {4, 9, 9}, {20, 1, 1}}, false},
		"removed record":         {[][3]int32{{0, 4, 4}, {4, 6, 5}}, true},
		"removed batch":          {[][3]int32{{0, 4, 4}, {5, 5, 5}}, true},
		"removed up to the end":  {[][3]int32{{0, 4, 4}, {10, 1, 1}}, true},
		"removed from the start": {[][3]int32{{3, 7, 7}}, true},
	} {
		var data []byte
		for _, it := range test.batches {
			batch := kmsg.RecordBatch{FirstOffset: int64(it[0]), Magic: 2, NumRecords: it[2]}
			batch.LastOffsetDelta = it[1] - 1
			encoded := batch.AppendTo(nil)
			binary.BigEndian.PutUint32(encoded[8:], uint32(len(encoded)-12))
			data = append(data, encoded...)
		}
		if got := summarizeBatches(data, 2, 10).hasGaps; got != test.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
