package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Kafka has no request that sets the first offset of a partition. A restore therefore writes empty
// records, the padding, up to that offset and deletes them (ADR 52).
const (
	paddingBatchRecords = 8000
	// Disk space of one compressed record, until Kafka removes its segment.
	paddingRecordBytes = 1
)

// needsPadding is false if compaction leaves gaps that change the offsets anyway. Kafka Streams
// reads its repartition topics only through a consumer group.
func (t topicInfo) needsPadding() bool {
	policy := cmp.Or(t.Configs["cleanup.policy"], t.Inherited["cleanup.policy"])
	return !strings.Contains(policy, "compact") && !strings.HasSuffix(t.Name, "-repartition")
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

// pad makes an empty partition start at the given offset.
func (l *loader) pad(partition *restoredPartition, start int64) error {
	producer, err := l.producer(byte(kgo.CodecZstd))
	if err != nil {
		return err
	}
	records := make([]kgo.Record, min(start, paddingBatchRecords))
	for left := start; left > 0; left -= paddingBatchRecords {
		for index := range min(left, paddingBatchRecords) {
			// With this timestamp, the next real record starts a new segment.
			records[index] = kgo.Record{
				Topic: partition.Topic, Partition: partition.Partition, Timestamp: time.UnixMilli(1),
			}
			producer.Produce(background, &records[index], l.failure.Promise())
		}
		producer.Flush(background)
		if err := l.failure.Err(); err != nil {
			return err
		}
	}
	partition.start, partition.end = start, start
	var starts kadm.Offsets
	starts.AddOffset(partition.Topic, partition.Partition, start, -1)
	return retry(func() error {
		results, err := l.admin.DeleteRecords(background, starts)
		l.paddingDeleted = time.Now()
		return cmp.Or(err, results.Error())
	})
}

// verifyOffsets compares the first and the end offset of each partition with what was written.
func (l *loader) verifyOffsets() error {
	starts, startsErr := l.admin.ListStartOffsets(background)
	ends, endsErr := l.admin.ListEndOffsets(background)
	for key, partition := range l.partitions {
		start, hasStart := starts.Lookup(key.Topic, key.Partition)
		end, hasEnd := ends.Lookup(key.Topic, key.Partition)
		if err := cmp.Or(start.Err, end.Err); err != nil || !hasStart || !hasEnd {
			return fmt.Errorf("cannot verify partition %d of topic %s: %w", key.Partition,
				key.Topic, cmp.Or(err, startsErr, endsErr, error(kerr.LeaderNotAvailable)))
		}
		if start.Offset != partition.start || end.Offset != partition.end {
			return fmt.Errorf("the restored partition %d of topic %s has the offsets %d to %d "+
				"instead of %d to %d", key.Partition, key.Topic, start.Offset, end.Offset,
				partition.start, partition.end)
		}
	}
	return nil
}
