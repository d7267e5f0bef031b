package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kgo"
)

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

type visitor func(*kgo.Record) error

// A tail is the records between the copied part of each partition and a cut. It is read twice:
// first to find the committed transactions, and then to copy them.
type tail struct {
	end    *cut
	copied offsets
	// Reads all records of a range from Kafka, including markers.
	fetch func(key partitionKey, from, to int64, visit visitor) error
	spool *spool

	committed map[partitionKey]committedRanges
}

// read fails at an offset that was removed after the cut. It could be the last value of a key, or
// a purged record whose results are not in the backup.
func (t *tail) read(key partitionKey, visit visitor) error {
	next := max(t.copied[key], t.end.baseline.starts[key])
	err := t.fetch(key, next, t.end.last[key], func(record *kgo.Record) error {
		if next++; record.Offset != next-1 {
			return errTailChanged
		}
		return visit(record)
	})
	if err == errTailChanged || err == nil && next < t.end.last[key] {
		return fmt.Errorf("topic %s: %w", key.Topic, errTailChanged)
	}
	return err
}

// scan spools the records, and finds the transactions whose commit marker is inside the cut. It
// starts with the repartition topics of Kafka Streams, which are purged every 30 seconds.
func (t *tail) scan(keys []partitionKey) error {
	t.committed = map[partitionKey]committedRanges{}
	for _, isPurged := range []bool{true, false} {
		for _, key := range keys {
			if strings.HasSuffix(key.Topic, "-repartition") != isPurged {
				continue
			}
			if err := t.scanPartition(key); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *tail) scanPartition(key partitionKey) error {
	committed, begins := committedRanges{}, map[int64]int64{}
	t.committed[key] = committed
	defer t.spool.endPartition(key)
	return t.read(key, func(record *kgo.Record) error {
		producer := record.ProducerID
		if !record.Attrs.IsControl() {
			t.spool.add(record)
			return nil
		}
		if record.Offset >= t.end.of(producer)[key] {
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

// copy visits the records of a partition that belong in the backup.
func (t *tail) copy(key partitionKey, visit visitor) error {
	read := t.read
	if t.spool.partitions[key] != nil {
		read = t.spool.read
	}
	return read(key, func(record *kgo.Record) error {
		switch {
		case record.Attrs.IsControl():
			return nil
		case record.Attrs.IsTransactional():
			if !t.committed[key].contains(record) {
				return nil
			}
		case key.Topic == offsetsTopic && record.Offset >= t.end.baseline.ends[key]:
			// A consumer's offset must not be newer than the records that it has produced.
			return nil
		}
		return visit(record)
	})
}

const maxSpoolBytes = 1 << 30

// A spool keeps records in a temporary file, where Kafka cannot delete them. Once it is full or a
// write has failed, it accepts no more partitions, and those are read from Kafka again.
type spool struct {
	file   *os.File
	output *bufio.Writer
	// The file offsets of the current partition, and the maximum size of the file.
	start, size, limit int64
	isFull             bool
	partitions         map[partitionKey]*io.SectionReader
}

type spoolHeader struct {
	ProducerID, Size int64
	IsTransactional  bool
}

// newSpool uses at most a quarter of the free space, because a broker stops on a full volume.
func newSpool(directory string) *spool {
	var volume syscall.Statfs_t
	file, err := os.CreateTemp(directory, "backup-tail")
	if err == nil {
		err = errors.Join(os.Remove(file.Name()), syscall.Statfs(directory, &volume))
	}
	return &spool{
		file: file, output: bufio.NewWriterSize(file, 1<<16), isFull: err != nil,
		limit:      min(maxSpoolBytes, int64(volume.Bavail)*int64(volume.Bsize)/4),
		partitions: map[partitionKey]*io.SectionReader{},
	}
}

func (s *spool) add(record *kgo.Record) {
	if s.isFull {
		return
	}
	content := appendRecord(nil, record)
	header := spoolHeader{record.ProducerID, int64(len(content)), record.Attrs.IsTransactional()}
	s.size += int64(binary.Size(header)) + header.Size
	if s.isFull = s.size > s.limit; !s.isFull { // Flush reports errors
		binary.Write(s.output, binary.BigEndian, header)
		s.output.Write(content)
	}
}

func (s *spool) endPartition(key partitionKey) {
	if s.isFull = s.isFull || s.output.Flush() != nil; !s.isFull {
		s.partitions[key], s.start = io.NewSectionReader(s.file, s.start, s.size-s.start), s.size
	}
}

func (s *spool) read(key partitionKey, visit visitor) error {
	for input := bufio.NewReader(s.partitions[key]); ; {
		var header spoolHeader
		err := binary.Read(input, binary.BigEndian, &header)
		if err == io.EOF {
			return nil
		}
		content := make([]byte, header.Size)
		if err == nil {
			_, err = io.ReadFull(input, content)
		}
		record, codec, invalid := decodeRecord(content)
		if err = errors.Join(err, invalid); err != nil {
			return fmt.Errorf("cannot read the backup's temporary file: %w", err)
		}
		record.ProducerID = header.ProducerID
		record.Attrs = kgo.NewRecordAttrs(kgo.RecordAttrsOpts{
			Codec: kgo.CompressionCodecType(codec), Transactional: header.IsTransactional,
		})
		if err := visit(record); err != nil {
			return err
		}
	}
}
