package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// restoreSpace is the output of the same name in the image standard.
type restoreSpace struct {
	Unreplicated int64 `json:"unreplicatedBytes"`
	Replicated   int64 `json:"replicatedBytes"`
}

// measureLogs records the largest replica of each partition. It skips unavailable brokers.
func (c *catalog) measureLogs(sizes map[partitionKey]int64) {
	ctx, cancel := context.WithTimeout(background, 30*time.Second)
	defer cancel()
	described, _ := c.admin.DescribeAllLogDirs(ctx, nil)
	for _, directories := range described {
		directories.EachPartition(func(replica kadm.DescribedLogDirPartition) {
			key := partitionKey{replica.Topic, replica.Partition}
			sizes[key] = max(sizes[key], replica.Size)
		})
	}
}

// estimateSpace uses the smaller of two sizes for each partition. The stream is not compressed,
// and the log also contains aborted and deleted records.
func (b *backup) estimateSpace() (space restoreSpace) {
	for key, padding := range b.padding {
		size := b.streamBytes[key]
		if onDisk := b.logBytes[key]; onDisk > 0 {
			size = min(size, onDisk)
		}
		size += padding * paddingRecordBytes
		space.Unreplicated += size
		space.Replicated += size * int64(b.written[key.Topic].Factor)
	}
	return space
}
