package main

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Kafka allocates producer IDs from zero upward, and never reaches this one.
	copyProducerID = 1 << 62
	fetchBytes     = 900 << 10
	workers        = 4
	noEpoch        = -1
	// Long enough for a leader election, and short enough to report an outage.
	transientTimeout = 45 * time.Second
)

var (
	errDiverged    = errors.New("the source has lost records that were already copied")
	errWrongOffset = errors.New("the copy does not end at the expected offset")
	errTopicGone   = errors.New("the topic was deleted")
)

// A purgedError is the start offset of a partition whose requested records have been deleted.
type purgedError int64

func (start purgedError) Error() string {
	return fmt.Sprintf("the records below offset %d have been deleted", int64(start))
}

// retryTransient is like retry, but does not repeat a request that Kafka has rejected.
func retryTransient(action func() error) error {
	return retryTransientFor(transientTimeout, action)
}

func retryTransientFor(timeout time.Duration, action func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		err := action()
		if final, isFinal := err.(permanent); isFinal {
			return final.error
		}
		code, isCode := errors.AsType[*kerr.Error](err)
		if err == nil || isCode && !code.Retriable || time.Now().After(deadline) {
			return err
		}
	}
}

// inParallel starts no further action after an error.
func inParallel[T any](items []T, action func(T) error) error {
	for group := range slices.Chunk(items, workers) {
		var running sync.WaitGroup
		failures := make([]error, len(group))
		for index, item := range group {
			running.Go(func() { failures[index] = action(item) })
		}
		running.Wait()
		if err := cmp.Or(failures...); err != nil {
			return err
		}
	}
	return nil
}

// A partitionLog reads and appends at explicit offsets. It is bound to a topic ID.
type partitionLog struct {
	partitionKey
	cluster     *catalog
	id          kadm.TopicID
	leader      int32
	leaderEpoch int32
}

func (c *catalog) log(key partitionKey) *partitionLog {
	topic := c.topics[key.Topic]
	partition := topic.Partitions[key.Partition]
	return &partitionLog{key, c, topic.ID, partition.Leader, partition.LeaderEpoch}
}

func (l *partitionLog) atLeader(request func(*kgo.Broker) error) error {
	return retryTransientFor(cmp.Or(l.cluster.leaderTimeout, transientTimeout), func() error {
		err := request(l.cluster.client.Broker(int(l.leader)))
		if err == nil {
			return nil
		}
		if now, _ := l.cluster.admin.Metadata(background, l.Topic); now.Topics.Has(l.Topic) {
			partition := now.Topics[l.Topic].Partitions[l.Partition]
			l.leader, l.leaderEpoch = partition.Leader, partition.LeaderEpoch
			if now.Topics[l.Topic].ID != l.id {
				return permanent{errTopicGone}
			}
		} else if errors.Is(now.Topics[l.Topic].Err, kerr.UnknownTopicOrPartition) {
			return permanent{errTopicGone}
		}
		return err
	})
}

// A limitedDecompressor ends a fetch early if its batches are highly compressed.
type limitedDecompressor struct {
	kgo.Decompressor
	size int
}

func (d *limitedDecompressor) Decompress(
	data []byte, codec kgo.CompressionCodecType,
) ([]byte, error) {
	if d.size > 2*fetchBytes {
		return nil, bytes.ErrTooLarge
	}
	data, err := d.Decompressor.Decompress(data, codec)
	d.size += len(data)
	return data, err
}

// A page is the committed records of a range of offsets.
type page struct {
	records []*kgo.Record
	next    int64
	// The leader epoch of the offset before next, or noEpoch.
	epoch int32
	batchSummary
}

// read returns the first page of a range. It fails with errDiverged unless the log still has the
// offset before `from` in the given leader epoch.
func (l *partitionLog) read(from, to int64, epoch int32) (result page, err error) {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition, partition.PartitionMaxBytes = l.Partition, fetchBytes
	partition.FetchOffset, partition.LastFetchedEpoch = from, epoch
	if to-from <= 1 {
		partition.PartitionMaxBytes = 1 // the first batch is always returned
	}
	request := kmsg.NewPtrFetchRequest()
	request.IsolationLevel = 1
	request.Topics = []kmsg.FetchRequestTopic{
		{Topic: l.Topic, TopicID: l.id, Partitions: []kmsg.FetchRequestTopicPartition{partition}},
	}
	err = l.atLeader(func(leader *kgo.Broker) error {
		if l.cluster.checksLeaderEpoch {
			request.Topics[0].Partitions[0].CurrentLeaderEpoch = l.leaderEpoch
		}
		response, err := request.RequestWith(background, leader)
		if err != nil {
			return err
		} else if len(response.Topics) == 0 || len(response.Topics[0].Partitions) == 0 {
			return kerr.OffsetNotAvailable // a quota was exceeded
		}
		data := &response.Topics[0].Partitions[0]
		if data.ErrorCode == kerr.OffsetOutOfRange.Code {
			return l.explainMissing(from)
		} else if data.DivergingEpoch.EndOffset >= 0 {
			return permanent{errDiverged}
		}
		result, err = l.decode(data, from, to)
		return err
	})
	return result, err
}

func (l *partitionLog) explainMissing(offset int64) error {
	starts, err := l.cluster.admin.ListStartOffsets(background, l.Topic)
	if err = cmp.Or(err, starts.Error()); err != nil {
		return err
	} else if start, _ := starts.Lookup(l.Topic, l.Partition); start.Offset > offset {
		return permanent{purgedError(start.Offset)}
	}
	return permanent{errDiverged}
}

func (l *partitionLog) decode(
	data *kmsg.FetchResponseTopicPartition, from, to int64,
) (page, error) {
	options := kgo.ProcessFetchPartitionOpts{
		Offset: from, IsolationLevel: kgo.ReadCommitted(), KeepControlRecords: true,
	}
	bounded := l.cluster.client.OptValue(kgo.WithDecompressor).(kgo.Decompressor)
	fetched, next := kgo.ProcessFetchPartition(options, data, &limitedDecompressor{bounded, 0}, nil)
	if fetched.Err != nil && !errors.Is(fetched.Err, bytes.ErrTooLarge) {
		return page{}, fetched.Err
	} else if next <= from && from < to {
		return page{}, kerr.OffsetNotAvailable
	}
	result := page{next: min(next, to), epoch: noEpoch}
	result.batchSummary = summarizeBatches(data.RecordBatches, from, result.next)
	for _, record := range fetched.Records {
		if record.Offset == result.next-1 {
			result.epoch = record.LeaderEpoch
		}
		if record.Offset < to && !record.Attrs.IsControl() {
			result.records = append(result.records, record)
		}
	}
	return result, nil
}

// Indexed by the codec's number in a record batch.
var codecs = []kgo.CompressionCodec{
	kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(),
	kgo.ZstdCompression(),
}

var compressors = sync.OnceValue(func() (all []kgo.Compressor) {
	for _, codec := range codecs {
		compressor, _ := kgo.DefaultCompressor(codec)
		all = append(all, compressor)
	}
	return all
})

func newBatch(records []*kgo.Record, codec kgo.CompressionCodecType) kmsg.RecordBatch {
	batch := kmsg.RecordBatch{
		Magic: 2, ProducerID: copyProducerID, PartitionLeaderEpoch: noEpoch,
		NumRecords: int32(len(records)), LastOffsetDelta: int32(len(records) - 1),
		FirstTimestamp: records[0].Timestamp.UnixMilli(), MaxTimestamp: -1,
	}
	var buffer []byte
	for index, record := range records {
		encoded := kmsg.Record{OffsetDelta: int32(index), Key: record.Key, Value: record.Value}
		encoded.TimestampDelta64 = record.Timestamp.UnixMilli() - batch.FirstTimestamp
		batch.MaxTimestamp = max(batch.MaxTimestamp, record.Timestamp.UnixMilli())
		for _, header := range record.Headers {
			encoded.Headers = append(encoded.Headers, kmsg.Header(header))
		}
		buffer = encoded.AppendTo(buffer[:0])
		body := buffer[1:] // without the placeholder for the length
		batch.Records = append(binary.AppendVarint(batch.Records, int64(len(body))), body...)
	}
	if codec != kgo.CodecNone {
		batch.Records, codec = compressors()[codec].Compress(new(bytes.Buffer), batch.Records)
		batch.Attributes = int16(codec)
	}
	return batch
}

// appendAt writes a batch if the log ends at the offset. All callers are one idempotent
// producer whose sequence numbers are the offsets, so Kafka ignores a repeated batch and rejects a
// misplaced one. Transactions would do that too, but their markers would change all offsets.
func (l *partitionLog) appendAt(offset int64, batch kmsg.RecordBatch) error {
	const lengthAt, checksumAt = 8, 17 // each field covers the bytes after it
	batch.FirstSequence = int32(offset & math.MaxInt32)
	data := batch.AppendTo(nil)
	binary.BigEndian.PutUint32(data[lengthAt:], uint32(len(data[lengthAt+4:])))
	checksum := crc32.Checksum(data[checksumAt+4:], castagnoli)
	binary.BigEndian.PutUint32(data[checksumAt:], checksum)
	request := kmsg.NewPtrProduceRequest()
	request.Acks = -1
	request.Topics = []kmsg.ProduceRequestTopic{{
		Topic: l.Topic, TopicID: l.id,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: l.Partition, Records: data}},
	}}
	return l.atLeader(func(leader *kgo.Broker) error {
		response, err := request.RequestWith(background, leader)
		if err != nil {
			return err
		}
		result := response.Topics[0].Partitions[0]
		// Kafka accepts any sequence number after the producer's state has expired.
		if result.ErrorCode == 0 && result.BaseOffset != offset {
			return permanent{errWrongOffset}
		}
		return kerr.ErrorForCode(result.ErrorCode)
	})
}
