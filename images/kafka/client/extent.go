package main

import (
	"bufio"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A partitionID differs from that of a deleted topic with the same name.
type partitionID struct {
	TopicID   string
	Partition int32
}

func (p partitionID) kafkaID() (id kadm.TopicID) {
	decoded, _ := base64.RawURLEncoding.DecodeString(p.TopicID)
	copy(id[:], decoded)
	return id
}

// A span is the offsets of a partition from From up to, but not including, To.
type span struct {
	partitionID
	From, To int64
}

// An extent is the copy of the committed records of a span below the last stable offset.
type extent struct {
	span
	piece
	// The size of the span in Kafka's log, and its last batch.
	LogBytes int64
	Last     *batchMark `json:",omitempty"`
	// Whether compaction had removed records before they were read.
	HasGaps         bool `json:",omitempty"`
	HasTransactions bool `json:",omitempty"`
	// When the span was read, in Unix milliseconds.
	Began, Ended int64
	// The leader epoch during the read, or noEpoch if it changed.
	LeaderEpoch int32
	// The topic's delete.retention.ms after the read. It is zero in the part `commit`, which can run
	// long after the last file.
	TombstoneMillis int64 `json:",omitempty"`

	// The backup that read the span, and the extent's number in its file.
	set    string
	number int
	// Whether the span was read before any tombstone in it could expire.
	isFresh bool
	// Whether this and all earlier extents were compared with the same replica afterwards.
	isRechecked bool
}

// A chain is the extents of one partition, in order. They do not overlap.
type chain []extent

// after returns the extents that have offsets at or above the start offset.
func (c chain) after(start int64) chain {
	return slices.DeleteFunc(slices.Clone(c), func(it extent) bool {
		return it.To <= max(start, it.From)
	})
}

func (c chain) end() int64 {
	if len(c) == 0 {
		return 0
	}
	return c[len(c)-1].To
}

// holes returns the ranges from the start offset onward that are missing below an extent or `end`.
func (c chain) holes(start, end int64) (ranges [][2]int64) {
	for _, it := range c {
		if start < it.From {
			ranges = append(ranges, [2]int64{start, it.From})
		}
		start = max(start, it.To)
	}
	if start < end {
		ranges = append(ranges, [2]int64{start, end})
	}
	return ranges
}

// describe returns the index entry of a complete chain.
func (c chain) describe(key partitionKey, start, end int64) partitionInfo {
	info := partitionInfo{partitionKey: key, Start: start, End: end}
	var bytes, logBytes float64
	hasTransactions := false
	for _, it := range c.after(start) {
		retained := float64(it.To-max(start, it.From)) / float64(it.To-it.From)
		bytes, logBytes = bytes+retained*float64(it.Bytes), logBytes+retained*float64(it.LogBytes)
		if it.Bytes > 0 {
			info.Pieces = append(info.Pieces, it.piece)
		}
		hasTransactions = hasTransactions || it.HasTransactions
	}
	// The backup is not compressed, and the log also contains aborted records.
	info.Bytes = int64(min(bytes, logBytes))
	if len(info.Pieces) == 0 {
		info.PadTo = end
	} else if !hasTransactions { // otherwise the markers leave gaps
		info.PadTo = start
	}
	return info
}

// An extentWriter appends extents to a file of the set.
type extentWriter struct {
	file    *bufio.Writer
	set     string
	current extent
	buffer  []byte
}

func newExtentWriter(output io.Writer) *extentWriter {
	return &extentWriter{file: bufio.NewWriterSize(output, 1<<18)}
}

func (w *extentWriter) begin(offsets span) {
	position := w.current.Position + w.current.Bytes
	w.current = extent{span: offsets, set: w.set, Began: time.Now().UnixMilli()}
	w.current.Position = position
}

func (w *extentWriter) add(record *kgo.Record) error {
	w.buffer = appendRecord(append(w.buffer[:0], 0, 0, 0, 0), record)
	if len(w.buffer) > maxRecordBytes {
		return errors.New("a record exceeds the backup format's limit of 96 MiB")
	}
	binary.BigEndian.PutUint32(w.buffer, uint32(len(w.buffer)-4))
	w.current.HasTransactions = w.current.HasTransactions || record.Attrs.IsTransactional()
	return w.write(w.buffer)
}

func (w *extentWriter) write(data []byte) error {
	w.current.Bytes += int64(len(data))
	w.current.Checksum = crc32.Update(w.current.Checksum, castagnoli, data)
	_, err := w.file.Write(data)
	return err
}

// copy writes the committed records of a span. If Kafka deletes some of them meanwhile, the extent
// begins after those. If the topic is deleted, the extent is empty. It ends early if shouldStop.
func (w *extentWriter) copy(
	source *partitionLog, wanted span, shouldStop func() bool,
) (extent, error) {
	w.begin(wanted)
	for next := wanted.From; next < wanted.To; {
		epoch := int32(noEpoch)
		if w.current.Last != nil {
			epoch = w.current.Last.Epoch
		}
		found, err := source.read(next, wanted.To, epoch)
		if start, isPurged := err.(purgedError); isPurged {
			next = min(int64(start), wanted.To)
			w.begin(span{wanted.partitionID, next, wanted.To})
			continue
		} else if errors.Is(err, errTopicGone) {
			w.begin(span{wanted.partitionID, wanted.From, wanted.From})
			break
		} else if err != nil {
			return extent{}, source.wrap(err)
		}
		for _, record := range found.records {
			if err := w.add(record); err != nil {
				return extent{}, source.wrap(err)
			}
		}
		if next == w.current.From {
			w.current.LeaderEpoch = source.leaderEpoch
		} else if w.current.LeaderEpoch != source.leaderEpoch {
			w.current.LeaderEpoch = noEpoch
		}
		if next = found.next; found.last != nil {
			w.current.Last = found.last
		}
		w.current.LogBytes += found.logBytes
		w.current.HasGaps = w.current.HasGaps || found.hasGaps
		if shouldStop() {
			w.current.To = next
			break
		}
	}
	w.current.Ended = time.Now().UnixMilli()
	return w.current, nil
}
