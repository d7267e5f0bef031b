package main

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A batchMark identifies a stored record batch by one of its offsets.
type batchMark struct {
	Offset     int64
	Epoch, CRC int32
}

// A batchSummary describes how a range is stored, including aborted records and markers.
type batchSummary struct {
	// Whether compaction has removed records.
	hasGaps bool
	// The size of the batches that end in the range.
	logBytes int64
	// Nil if the range has no batch.
	last *batchMark
}

// summarizeBatches reads the batch headers of a fetch response that covers the given range.
func summarizeBatches(data []byte, from, to int64) (summary batchSummary) {
	const prefixBytes, magicAt = 12, 16 // the prefix is an offset and a length
	next := from
	for len(data) > magicAt {
		size := prefixBytes + int(binary.BigEndian.Uint32(data[8:]))
		if size > len(data) {
			break // a response can end with a partial batch
		}
		// The source of an import can have older formats. They count as gaps.
		var batch kmsg.RecordBatch
		if data[magicAt] != 2 || batch.ReadFrom(data[:size]) != nil || batch.FirstOffset >= to {
			break
		}
		data = data[size:]
		end := batch.FirstOffset + int64(batch.LastOffsetDelta) + 1
		if end <= from {
			continue
		} else if end <= to {
			summary.logBytes += int64(size)
		}
		if batch.FirstOffset > next || batch.NumRecords <= batch.LastOffsetDelta {
			summary.hasGaps = true
		}
		next = min(end, to)
		summary.last = &batchMark{next - 1, batch.PartitionLeaderEpoch, batch.CRC}
	}
	summary.hasGaps = summary.hasGaps || next < to
	return summary
}
