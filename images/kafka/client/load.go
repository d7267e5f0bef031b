package main

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const batchBytes = 900 << 10

type restoredPartition struct {
	partitionInfo
	log *partitionLog
	// The first and the next offset in this cluster, and the source's offset after the last record.
	start, end, sourceEnd int64
	// The group offsets that have yet to be translated, in order.
	commits []groupOffset
}

type queuedPiece struct {
	piece
	partition *restoredPartition
	// The piece's number in its partition.
	number int
}

// A loader produces the records of the partitions that this broker leads. Kafka assigns consecutive
// offsets, so records after a gap are renumbered and the offsets of groups are translated.
type loader struct {
	*restore
	own            []*restoredPartition
	translated     []groupOffset
	paddingDeleted time.Time
	// The timestamp of each topic's oldest record.
	oldest map[string]int64

	// The next batch, and the result of the one that is being written.
	batch     []*kgo.Record
	batchSize int
	codec     byte
	written   chan error
}

func (r *restore) load() (map[string]any, error) {
	if err := retry(r.readTopics); err != nil {
		return nil, err
	}
	l := &loader{restore: r, oldest: map[string]int64{}, written: make(chan error, 1)}
	l.written <- nil
	l.selectPartitions()
	for _, partition := range l.own {
		if partition.start == 0 {
			continue
		} else if err := l.pad(partition); err != nil {
			return nil, fmt.Errorf("cannot restore the first offset of %w", partition.wrap(err))
		}
	}
	if err := l.loadRecords(); err != nil {
		return nil, err
	}
	// Until that checkpoint, a crash of all replicas would make the padding visible again.
	time.Sleep(time.Until(l.paddingDeleted.Add(r.options.CheckpointMillis * time.Millisecond)))
	if err := retry(l.verifyOffsets); err != nil {
		return nil, err
	} else if err := l.commitOffsets(); err != nil {
		return nil, err
	}
	ends, expired := offsets{}, []string{}
	for _, partition := range l.own {
		ends[partition.partitionKey] = partition.end
	}
	for _, topic := range r.Topics {
		if r.hasExpired(topic, l.oldest[topic.Name]) {
			expired = append(expired, topic.Name)
		}
	}
	return map[string]any{"Digest": ends.digest(), "Expired": expired}, nil
}

// digest is a sum, so that the digests of all loaders add up to that of the whole cluster.
func (o offsets) digest() (sum int64) {
	for key, offset := range o {
		sum += int64(crc32.ChecksumIEEE(fmt.Append(nil, key, offset)))
	}
	return sum
}

// selectPartitions uses the preferred leaders, because the current ones can change.
func (l *loader) selectPartitions() {
	padding, loaders := l.padding(l.options.MaxPadding), l.options.Loaders
	commits := map[partitionKey][]groupOffset{}
	slices.SortFunc(l.Commits, func(a, b groupOffset) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, commit := range l.Commits {
		commits[commit.partitionKey] = append(commits[commit.partitionKey], commit)
	}
	for number, info := range l.Partitions {
		key := info.partitionKey
		node := l.topics[key.Topic].Partitions[key.Partition].Replicas[0]
		if !slices.Contains(loaders, node) {
			node = loaders[number%len(loaders)]
		}
		if node == l.options.Self {
			l.own = append(l.own, &restoredPartition{
				partitionInfo: info, log: l.log(key), start: padding[key], commits: commits[key],
			})
		}
	}
}

func (l *loader) loadRecords() error {
	var queue []queuedPiece
	for _, partition := range l.own {
		for number, it := range partition.Pieces {
			queue = append(queue, queuedPiece{it, partition, number})
		}
	}
	// Partitions that share a file are read in one sweep, as far as their order allows.
	slices.SortFunc(queue, func(a, b queuedPiece) int {
		return cmp.Or(cmp.Compare(a.number, b.number), cmp.Compare(a.File, b.File),
			cmp.Compare(a.Position, b.Position))
	})
	go l.files.requestAll(queue)
	for _, it := range queue {
		removed, err := l.files.readRemoved(it.piece)
		if err != nil {
			return err
		}
		add := func(content []byte) error { return l.add(it.partition, content, removed) }
		if err := l.files.readRecords(it.piece, add); err != nil {
			return err
		} else if err := l.send(it.partition); err != nil {
			return err
		}
	}
	return <-l.written
}

func (l *loader) add(partition *restoredPartition, content []byte, removed *offsetRanges) error {
	record, codec, err := decodeRecord(content)
	if err != nil || record.Offset < partition.sourceEnd || int(codec) >= len(codecs) {
		return errCorrupt
	} else if partition.sourceEnd = record.Offset + 1; record.Offset < partition.Start {
		return nil
	} else if record.Value != nil && removed.contains(record.Offset) {
		return nil
	}
	// A consumer may support only the codecs of the records that it has yet to read.
	if codec != l.codec || l.batchSize+len(content) > batchBytes {
		if err := l.send(partition); err != nil {
			return err
		}
	}
	// Each group moves to the first restored record that it had not consumed.
	for len(partition.commits) > 0 && partition.commits[0].Offset <= record.Offset {
		l.translateNext(partition)
	}
	if millis := record.Timestamp.UnixMilli(); millis > 0 {
		l.oldest[partition.Topic] = min(millis, cmp.Or(l.oldest[partition.Topic], millis))
	}
	// Small records take more memory than their content.
	l.batch, l.batchSize, l.codec = append(l.batch, record), l.batchSize+max(len(content), 64), codec
	partition.end++
	return nil
}

func (l *loader) translateNext(partition *restoredPartition) {
	commit := partition.commits[0]
	commit.Offset, partition.commits = partition.end, partition.commits[1:]
	l.translated = append(l.translated, commit)
}

// send starts to write the next batch as soon as the previous one has been acknowledged.
func (l *loader) send(partition *restoredPartition) error {
	if len(l.batch) == 0 {
		return nil
	}
	batch := newBatch(l.batch, kgo.CompressionCodecType(l.codec))
	offset := partition.end - int64(len(l.batch))
	l.batch, l.batchSize = nil, 0
	if err := <-l.written; err != nil {
		return err
	}
	go func() {
		err := partition.log.appendAt(offset, batch)
		if err != nil {
			err = fmt.Errorf("cannot write the restored records of %w", partition.wrap(err))
		}
		l.written <- err
	}()
	return nil
}

// verifyOffsets compares the first and the end offset of each partition with what was written.
func (l *loader) verifyOffsets() error {
	starts, ends, err := l.readBounds()
	for _, it := range l.own {
		start, end := starts[it.partitionKey], ends[it.partitionKey]
		if err == nil && (start != it.start || end != it.end) {
			return fmt.Errorf("the restored partition %d of topic %s has the offsets %d to %d "+
				"instead of %d to %d", it.Partition, it.Topic, start, end, it.start, it.end)
		}
	}
	return err
}

func (l *loader) commitOffsets() error {
	for _, partition := range l.own {
		for len(partition.commits) > 0 {
			l.translateNext(partition)
		}
	}
	groups, isShare := map[string]kadm.Offsets{}, map[string]bool{}
	for _, commit := range l.translated {
		offsets := groups[commit.Group]
		offsets.Add(kadm.Offset{
			Topic: commit.Topic, Partition: commit.Partition, Metadata: commit.Metadata,
			At: commit.Offset, LeaderEpoch: noEpoch,
		})
		groups[commit.Group], isShare[commit.Group] = offsets, commit.IsShare
	}
	for group, offsets := range groups {
		err := retry(func() error { return writeOffsets(l.admin, group, isShare[group], offsets) })
		if err != nil {
			return fmt.Errorf("cannot restore the offsets of group %q: %w", group, err)
		}
		l.files.reportProgress()
	}
	return nil
}
