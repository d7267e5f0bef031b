package main

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka has no request that sets the first offset of a partition. A restore therefore writes empty
// records, the padding, up to that offset and deletes them (ADR 52).
const (
	paddingChunkRecords = 100_000
	// Disk space of one compressed record, until Kafka removes its segment.
	paddingRecordBytes = 1
)

// needsPadding is false if compaction leaves gaps that change the offsets anyway. Kafka Streams
// reads its repartition topics only through a consumer group.
func (t topicInfo) needsPadding() bool {
	return !t.IsCompacted && !strings.HasSuffix(t.Name, "-repartition")
}

// A paddingBudget is the number of padding records that a restore can still write.
type paddingBudget int64

// take returns count, or zero if that exceeds the budget.
func (b *paddingBudget) take(count int64) int64 {
	if count > int64(*b) {
		return 0
	}
	*b -= paddingBudget(count)
	return count
}

// padding returns the first offsets that fit in the budget. All brokers get the same result.
func (i *index) padding(budget paddingBudget) offsets {
	starts := offsets{}
	for _, partition := range i.Partitions {
		starts[partition.partitionKey] = budget.take(partition.PadTo)
	}
	return starts
}

func paddingBatch(count int64) kmsg.RecordBatch {
	if count == paddingChunkRecords {
		return fullPadding()
	}
	return emptyRecords(count)
}

var fullPadding = sync.OnceValue(func() kmsg.RecordBatch {
	return emptyRecords(paddingChunkRecords)
})

func emptyRecords(count int64) kmsg.RecordBatch {
	// With this timestamp, the next real record starts a new segment.
	empty := []*kgo.Record{{Timestamp: time.UnixMilli(1)}}
	return newBatch(slices.Repeat(empty, int(count)), kgo.CodecZstd)
}

// pad makes an empty partition start at its first offset.
func (l *loader) pad(partition *restoredPartition) error {
	for partition.end < partition.start {
		count := min(partition.start-partition.end, paddingChunkRecords)
		if err := partition.log.appendAt(partition.end, paddingBatch(count)); err != nil {
			return err
		}
		partition.end += count
		l.files.reportProgress()
	}
	var starts kadm.Offsets
	starts.AddOffset(partition.Topic, partition.Partition, partition.start, -1)
	return retry(func() error {
		results, err := l.admin.DeleteRecords(background, starts)
		l.paddingDeleted = time.Now()
		return cmp.Or(err, results.Error())
	})
}
