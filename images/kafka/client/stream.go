package main

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A backup is streamHeader followed by frames: a type, a four-byte length and the content.
const (
	streamHeader = "backlot kafka 2\n"

	clusterFrame   = 'C' // a clusterInfo as JSON; the first frame, if present
	topicFrame     = 'T' // a topicInfo as JSON; repeated if the topic changes
	partitionFrame = 'P' // a partitionInfo as JSON; selects the partition of the next records
	recordFrame    = 'R' // an eight-byte offset, a codec, and a record in Kafka's format
	commitFrame    = 'G' // a groupOffset as JSON
	endFrame       = 'Z' // the SHA-256 of all preceding bytes

	maxFrameBytes = 96 << 20 // brokers reject requests larger than 100 MiB
)

var (
	errCorrupt       = errors.New("the backup is truncated or corrupt")
	errUnknownFormat = errors.New("the backup is not in a format that this Kafka image supports")
)

type clusterInfo struct {
	// The cluster-wide settings of administrators. Retention has the keys of topic settings.
	Settings, Retention map[string]string
	// ACLs, quotas and group configs, which the verb restores.
	Access json.RawMessage
	// The users and settings that are not restored.
	Omitted []string
	// The sizes of the logs when the backup began.
	Sizes []partitionSize
}

type topicInfo struct {
	Name               string
	Partitions, Factor int
	// The topic's own settings, and the retention settings that it inherits from spec.config.
	Configs, Inherited map[string]string
}

type partitionKey struct {
	Topic     string
	Partition int32
}

type partitionInfo struct {
	partitionKey
	// In the partition's first frame: the offset at which the restored partition should start.
	Start int64 `json:",omitempty"`
	// In the partition's last frame: the source's end offset.
	End int64 `json:",omitempty"`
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

func encodeRecord(record *kgo.Record) []byte {
	encoded := kmsg.Record{Key: record.Key, Value: record.Value}
	encoded.TimestampDelta64 = record.Timestamp.UnixMilli()
	for _, header := range record.Headers {
		encoded.Headers = append(encoded.Headers, kmsg.Header(header))
	}
	prefix := binary.BigEndian.AppendUint64(nil, uint64(record.Offset))
	return encoded.AppendTo(append(prefix, record.Attrs.CompressionType()))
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

type streamWriter struct {
	output *bufio.Writer
	sum    hash.Hash
}

func newStreamWriter(output io.Writer) *streamWriter {
	writer := &streamWriter{bufio.NewWriterSize(output, 1<<16), sha256.New()}
	writer.write([]byte(streamHeader))
	return writer
}

// write returns the error of any earlier write too.
func (w *streamWriter) write(data []byte) error {
	w.sum.Write(data)
	_, err := w.output.Write(data)
	return err
}

func (w *streamWriter) put(kind byte, content []byte) error {
	if len(content) > maxFrameBytes {
		return errors.New("a record exceeds the backup format's limit of 96 MiB")
	}
	w.write(binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(content))))
	return w.write(content)
}

func (w *streamWriter) putJSON(kind byte, value any) error {
	content, err := json.Marshal(value)
	return errors.Join(err, w.put(kind, content))
}

func (w *streamWriter) finish() error {
	w.put(endFrame, w.sum.Sum(nil))
	return w.output.Flush()
}

// readFrames passes each frame to handle. It fails unless the stream is complete.
func readFrames(source io.Reader, handle func(kind byte, content []byte) error) error {
	sum := sha256.New()
	input := io.TeeReader(bufio.NewReaderSize(source, 1<<16), sum)
	header := make([]byte, len(streamHeader))
	if _, err := io.ReadFull(input, header); err != nil {
		return errCorrupt
	} else if string(header) != streamHeader {
		return errUnknownFormat
	}
	for {
		expected := sum.Sum(nil)
		_, err := io.ReadFull(input, header[:5])
		size := binary.BigEndian.Uint32(header[1:])
		if err != nil || size > maxFrameBytes {
			return errCorrupt
		}
		content := make([]byte, size)
		if _, err := io.ReadFull(input, content); err != nil {
			return errCorrupt
		}
		if header[0] == endFrame {
			if _, err := input.Read(header); err != io.EOF || !bytes.Equal(content, expected) {
				return errCorrupt
			}
			return nil
		}
		if err := handle(header[0], content); err != nil {
			return err
		}
	}
}
