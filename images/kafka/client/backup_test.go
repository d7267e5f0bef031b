package main

import (
	"errors"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var purgedKey, otherKey = partitionKey{"z-repartition", 0}, partitionKey{"a", 0}

// A testLog serves the same records for every partition, from its start offset onward.
type testLog struct {
	start   int64
	fetched []partitionKey
}

// Each letter is a transactional record, a commit marker, an abort marker or a plain record.
const testRecords = "tctatcpt"

func (l *testLog) fetch(key partitionKey, from, to int64, visit visitor) error {
	l.fetched = append(l.fetched, key)
	for offset := max(from, l.start); offset < to; offset++ {
		kind := testRecords[offset]
		record := &kgo.Record{Offset: offset, ProducerID: 7, Key: []byte{0, 0, 0, 0}}
		if kind == 'c' {
			record.Key[3] = 1
		}
		record.Attrs = kgo.NewRecordAttrs(kgo.RecordAttrsOpts{
			Codec: kgo.CodecLz4, Transactional: kind != 'p', Control: kind == 'c' || kind == 'a',
		})
		if err := visit(record); err != nil {
			return err
		}
	}
	return nil
}

func TestPurges(t *testing.T) {
	for _, test := range []struct {
		name string
		// The start offset at the baseline, during the scan and during the copy.
		starts     [3]int64
		spoolBytes int64
		// The copied offsets, or nil if the attempt must fail.
		want []int64
	}{
		{"no purge", [3]int64{0, 0, 0}, 1000, []int64{0, 4, 6}},
		{"before the cut", [3]int64{3, 3, 3}, 1000, []int64{4, 6}},
		{"between the cut and the scan", [3]int64{0, 3, 3}, 1000, nil},
		{"everything before the scan", [3]int64{0, 8, 8}, 1000, nil},
		{"after the scan", [3]int64{0, 0, 8}, 1000, []int64{0, 4, 6}},
		{"full spool", [3]int64{0, 0, 0}, 60, []int64{0, 4, 6}},
		{"after the scan with a full spool", [3]int64{0, 0, 3}, 60, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			log, keys := &testLog{start: test.starts[1]}, []partitionKey{otherKey, purgedKey}
			end := &cut{last: offsets{otherKey: 8, purgedKey: 8}}
			end.baseline.starts = offsets{otherKey: test.starts[0], purgedKey: test.starts[0]}
			rest := &tail{end: end, fetch: log.fetch, spool: newSpool(t.TempDir())}
			rest.spool.limit = test.spoolBytes
			err := rest.scan(keys)
			if log.fetched[0] != purgedKey {
				t.Error("the repartition topic was not read first")
			}
			log.start = test.starts[2]
			for _, key := range keys {
				var got []int64
				if err == nil {
					err = rest.copy(key, func(record *kgo.Record) error {
						if record.Attrs.CompressionType() != uint8(kgo.CodecLz4) {
							t.Error("the codec was lost")
						}
						got = append(got, record.Offset)
						return nil
					})
				}
				if !slices.Equal(got, test.want) || errors.Is(err, errTailChanged) != (got == nil) {
					t.Errorf("topic %s: got %v and %v, want %v", key.Topic, got, err, test.want)
				}
			}
		})
	}
}

func TestCoordinatorWithoutLeader(t *testing.T) {
	topic := kadm.TopicDetail{Partitions: kadm.PartitionDetails{0: {Leader: 1}, 1: {Leader: -1}}}
	if _, err := coordinatorEpochs(topic); !errors.Is(err, errNoCoordinator) {
		t.Errorf("a partition without a leader: got %v", err)
	}
	if _, err := coordinatorEpochs(kadm.TopicDetail{Err: kerr.UnknownTopicOrPartition}); err != nil {
		t.Errorf("a cluster without transactions: got %v", err)
	}
}

func TestRestoredRecordsAreFlushed(t *testing.T) {
	if loadingConfigs["flush.messages"] != "1" {
		t.Error("a power loss after a restore can lose records")
	}
}

func TestRestoreSpace(t *testing.T) {
	stored := func(bytes, logBytes int64) chain {
		return chain{{span: span{To: 10}, piece: piece{Bytes: bytes}, LogBytes: logBytes}}
	}
	contents := index{
		Topics: []topicInfo{
			{Name: "a", topicPolicy: topicPolicy{Factor: 3}},
			{Name: "b", topicPolicy: topicPolicy{Factor: 1}},
		},
		Partitions: []partitionInfo{
			stored(9000, 1000).describe(partitionKey{"a", 0}, 0, 10), // compressed
			stored(100, 9000).describe(partitionKey{"a", 1}, 0, 10),  // mostly aborted
			stored(100, 100).describe(partitionKey{"b", 0}, 7, 10),   // partly deleted
			chain{}.describe(partitionKey{"b", 1}, 99, 99),           // exceeds the padding budget
		},
	}
	want := restoreSpace{1130 + 7*paddingRecordBytes, 3330 + 7*paddingRecordBytes}
	if got := contents.estimateSpace(50); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestUnknownCommitVersion(t *testing.T) {
	b := backup{commits: map[groupPartition]groupOffset{}}
	for version := range int16(maxCommitVersion + 2) {
		key, value := kmsg.OffsetCommitKey{Version: 1}, kmsg.OffsetCommitValue{Version: version}
		err := b.applyCommit(&kgo.Record{Key: key.AppendTo(nil), Value: value.AppendTo(nil)})
		if (err != nil) != (version > maxCommitVersion) {
			t.Errorf("version %d: got %v", version, err)
		}
	}
}
