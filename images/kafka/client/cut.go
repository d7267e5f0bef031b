package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Time to search for an instant at which no producer is committing.
const quietTimeout = 15 * time.Second

type offsets map[partitionKey]int64

// A cut is where a backup ends. It contains every transaction completely or not at all (ADR 52).
type cut struct {
	// The end offsets before and after the search.
	first, last offsets
	// By producer ID, end offsets that were read while that producer wrote no transaction marker.
	byProducer map[int64]offsets
	// Whether all producers are cut at the same instant.
	isSimultaneous bool
}

// of returns a producer's end offsets. An ID that no coordinator lists has been retired, and wrote
// its last marker before the cut.
func (c *cut) of(producer int64) offsets {
	if ends, ok := c.byProducer[producer]; ok {
		return ends
	}
	return c.last
}

// A phase changes whenever a producer begins or ends a transaction.
type phase struct {
	state   string
	epoch   int16
	started int64
}

func (b *backup) phases(ids []string) (map[int64]phase, error) {
	phases := map[int64]phase{}
	if len(ids) == 0 {
		return phases, nil
	}
	described, err := b.admin.DescribeTransactions(background, ids...)
	for _, it := range described {
		err = errors.Join(err, it.Err)
		phases[it.ProducerID] = phase{it.State, it.ProducerEpoch, it.StartTimestamp}
	}
	return phases, err
}

func (b *backup) transactionalIDs() ([]string, error) {
	listed, err := b.admin.ListTransactions(background, nil, nil)
	return slices.Sorted(maps.Keys(listed)), err
}

// findCut reads the end offsets between two reads of the transaction coordinators. A producer whose
// phase is the same in both, and is not a Prepare state, wrote no marker in between.
func (b *backup) findCut() (*cut, error) {
	first, err := b.listOffsets(b.admin.ListEndOffsets)
	if err != nil {
		return nil, err
	}
	ids, err := b.transactionalIDs()
	if err != nil {
		return nil, err
	}
	before, err := b.phases(ids)
	if err != nil {
		return nil, err
	}
	result := &cut{first: first, byProducer: map[int64]offsets{}}
	for began := time.Now(); time.Since(began) < retryTimeout; {
		if result.last, err = b.listOffsets(b.admin.ListEndOffsets); err != nil {
			return nil, err
		}
		after, err := b.phases(ids)
		if err != nil {
			return nil, err
		}
		maps.DeleteFunc(result.byProducer, func(producer int64, _ offsets) bool {
			return after[producer] == phase{}
		})
		quiet, known := 0, 0
		for producer, now := range after {
			if now == before[producer] && !strings.HasPrefix(now.state, "Prepare") {
				result.byProducer[producer] = result.last
				quiet++
			}
			if result.byProducer[producer] != nil {
				known++
			}
		}
		result.isSimultaneous = quiet == len(after)
		if result.isSimultaneous || known == len(after) && time.Since(began) > quietTimeout {
			now, err := b.transactionalIDs()
			if err != nil || slices.Equal(now, ids) {
				return result, err
			}
			ids = now
		}
		before = after
	}
	return nil, errors.New("a transactional producer was committing during every attempt to " +
		"find a consistent point for the backup. Check kafka-transactions.sh for a transaction " +
		"that stays in a Prepare state")
}

// committedRanges are the offset ranges of the transactions inside a cut, by producer ID.
type committedRanges map[int64][][2]int64

// contains must be called with the records of a partition in order.
func (c committedRanges) contains(record *kgo.Record) bool {
	ranges := c[record.ProducerID]
	for len(ranges) > 0 && ranges[0][1] < record.Offset {
		ranges = ranges[1:]
	}
	c[record.ProducerID] = ranges
	return len(ranges) > 0 && ranges[0][0] <= record.Offset
}

var errTailChanged = errors.New("compaction or deletion removed its newest records before the " +
	"backup could read them. If this persists, raise the topic's min.compaction.lag.ms or " +
	"retention. For a Kafka Streams topic, raise the application's repartition.purge.interval.ms")

// readTail reads all records, including markers, between the copied part of a partition and the
// cut. A missing offset could be the last value of a key before the cut.
func (b *backup) readTail(key partitionKey, end *cut, visit func(*kgo.Record) error) error {
	next := b.copied[key]
	err := b.read(key, next, end.last[key], true, func(record *kgo.Record) error {
		if next++; record.Offset != next-1 {
			return errTailChanged
		}
		return visit(record)
	})
	if err == errTailChanged || err == nil && next < end.last[key] {
		return fmt.Errorf("topic %s: %w", key.Topic, errTailChanged)
	}
	return err
}

// scanTail finds the transactions whose commit marker is inside the cut.
func (b *backup) scanTail(key partitionKey, end *cut) (committedRanges, error) {
	committed, begins := committedRanges{}, map[int64]int64{}
	return committed, b.readTail(key, end, func(record *kgo.Record) error {
		producer := record.ProducerID
		if !record.Attrs.IsControl() || record.Offset >= end.of(producer)[key] {
			return nil
		}
		// The key of a marker is a version and a type. Type 1 is a commit.
		if slices.Equal(record.Key[min(2, len(record.Key)):], []byte{0, 1}) {
			span := [2]int64{begins[producer], record.Offset}
			committed[producer] = append(committed[producer], span)
		}
		begins[producer] = record.Offset
		return nil
	})
}

func (b *backup) copyTail(key partitionKey, end *cut, committed committedRanges) error {
	return b.readTail(key, end, func(record *kgo.Record) error {
		switch {
		case record.Attrs.IsControl():
			return nil
		case record.Attrs.IsTransactional():
			if !committed.contains(record) {
				return nil
			}
		case key.Topic == offsetsTopic && record.Offset >= end.first[key]:
			// A consumer's offset must not be newer than the records that it has produced.
			return nil
		}
		return b.copyRecord(key, record)
	})
}
