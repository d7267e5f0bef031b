package main

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// readShareOffsets reads the start offsets of all share groups (KIP-932). It must run before the
// cut, so that the backup contains the results of every record below them.
func (b *backup) readShareOffsets() error {
	groups, err := b.admin.DescribeShareGroupOffsets(background)
	b.shareOffsets = nil
	for _, group := range groups.Sorted() {
		if errors.Is(group.Err, kerr.UnsupportedVersion) { // share groups have been disabled
			continue
		}
		err = cmp.Or(err, group.Err, group.Offsets.Error())
		for _, it := range group.Offsets.Sorted() {
			if it.StartOffset >= 0 {
				id := groupPartition{group.Group, partitionKey{it.Topic, it.Partition}}
				b.shareOffsets = append(b.shareOffsets,
					groupOffset{groupPartition: id, Offset: it.StartOffset, IsShare: true})
			}
		}
	}
	if err != nil {
		return fmt.Errorf("cannot read the offsets of share groups: %w", err)
	}
	return nil
}

// writeOffsets creates a consumer group or a share group at the given offsets.
func writeOffsets(admin *kadm.Client, group string, isShare bool, offsets kadm.Offsets) error {
	if !isShare {
		return admin.CommitAllOffsets(background, group, offsets)
	}
	results, err := admin.AlterShareGroupOffsets(background, group, offsets)
	return cmp.Or(err, results.Error())
}
