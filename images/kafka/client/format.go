package main

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A backup is a set of files (ADR 75). Each file is a sequence of records. A record is a four-byte
// length, an eight-byte offset, a codec, and the record in Kafka's format. The coordinator's commit
// file ends with the index as JSON, its length and its checksum.
const (
	formatVersion  = 3
	trailerBytes   = 8 + 4
	maxRecordBytes = 96 << 20 // brokers reject requests larger than 100 MiB
)

var (
	errCorrupt       = errors.New("the backup is truncated or corrupt")
	errUnknownFormat = errors.New("the backup is not in a format that this Kafka image supports")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// An index describes everything that a restore creates.
type index struct {
	Topics     []topicInfo
	Partitions []partitionInfo
	Commits    []groupOffset
}

type clusterInfo struct {
	// The cluster-wide settings of administrators. Retention has the keys of topic settings.
	Settings, Retention map[string]string
	// ACLs, quotas and group configs, which the verb restores.
	Access json.RawMessage
	// The users and settings that are not restored.
	Omitted []string
}

type topicInfo struct {
	Name       string
	Partitions int
	topicPolicy
	// The topic's own settings, and the retention settings that it inherits from spec.config.
	Configs, Inherited map[string]string
}

type topicPolicy struct {
	Factor      int
	IsCompacted bool `json:",omitempty"`
	// The topic's delete.retention.ms.
	TombstoneMillis int64
}

type partitionKey struct {
	Topic     string
	Partition int32
}

type partitionInfo struct {
	partitionKey
	// The source's offsets at the cut. The pieces can contain older records, which are omitted.
	Start, End int64
	// The offset at which the restored partition should start, if that preserves the offsets.
	PadTo int64 `json:",omitempty"`
	// An estimate of the size of a restored replica, without padding.
	Bytes  int64
	Pieces []piece `json:",omitempty"`
}

// A piece is a part of a file with consecutive records of one partition.
type piece struct {
	// Empty for the file in which the piece is described.
	File            string `json:",omitempty"`
	Position, Bytes int64
	Checksum        uint32
	// The offsetRanges that compaction removed after these records were copied. A restore omits
	// their records, except for tombstones.
	Removed *piece `json:",omitempty"`
}

type groupPartition struct {
	Group string
	partitionKey
}

type groupOffset struct {
	groupPartition
	Offset   int64
	Metadata string
	IsShare  bool `json:",omitempty"`
}

func appendRecord(buffer []byte, record *kgo.Record) []byte {
	encoded := kmsg.Record{Key: record.Key, Value: record.Value}
	encoded.TimestampDelta64 = record.Timestamp.UnixMilli()
	for _, header := range record.Headers {
		encoded.Headers = append(encoded.Headers, kmsg.Header(header))
	}
	buffer = binary.BigEndian.AppendUint64(buffer, uint64(record.Offset))
	return encoded.AppendTo(append(buffer, record.Attrs.CompressionType()))
}

func decodeRecord(data []byte) (record *kgo.Record, codec byte, err error) {
	var decoded kmsg.Record
	if len(data) < 9 || decoded.ReadFrom(data[9:]) != nil {
		return nil, 0, errCorrupt
	}
	record = &kgo.Record{Key: decoded.Key, Value: decoded.Value}
	record.Offset = int64(binary.BigEndian.Uint64(data))
	record.Timestamp = time.UnixMilli(decoded.TimestampDelta64)
	for _, header := range decoded.Headers {
		record.Headers = append(record.Headers, kgo.RecordHeader(header))
	}
	return record, data[8], nil
}

func (i *index) encode() ([]byte, error) {
	content, err := json.Marshal(i)
	checksum := crc32.Checksum(content, castagnoli)
	content = binary.BigEndian.AppendUint64(content, uint64(len(content)))
	return binary.BigEndian.AppendUint32(content, checksum), err
}
