package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

var errNoSpace = errors.New("the backup does not fit on the brokers' volumes")

// A placement has the broker IDs of each partition, with the preferred leader first.
type placement map[partitionKey][]int32

type brokerSpace struct {
	id   int32
	rack string
	free int64
	// The sums over this broker's replicas. `leaders` is the weight of the partitions that it leads.
	bytes, weight, leaders int64
}

// placePartitions fails if the partitions do not fit. The caller retries, because Kafka frees the
// space of an earlier attempt only after a minute.
func (r *restore) placePartitions() (placement, error) {
	listed, err := r.admin.ListBrokers(background)
	if err != nil {
		return nil, err
	} else if count := r.options.BrokerCount; len(listed) < count {
		return nil, fmt.Errorf("only %d of %d brokers are available", len(listed), count)
	}
	var brokers []*brokerSpace
	for _, it := range listed {
		directories, err := r.admin.DescribeBrokerLogDirs(background, it.NodeID, nil)
		if err := cmp.Or(err, directories.Error()); err != nil {
			return nil, fmt.Errorf("cannot read the free space of broker %d: %w", it.NodeID, err)
		}
		broker := &brokerSpace{id: it.NodeID, rack: *cmp.Or(it.Rack, new(""))}
		for _, directory := range directories {
			broker.free += directory.UsableBytes
		}
		brokers = append(brokers, broker)
	}
	return place(r.sizes(r.options.MaxPadding), brokers)
}

// place assigns the largest partitions first, each to the emptiest brokers in different racks.
func place(sizes []partitionSize, brokers []*brokerSpace) (placement, error) {
	slices.SortStableFunc(sizes, func(a, b partitionSize) int {
		return cmp.Compare(b.Bytes, a.Bytes)
	})
	// Empty partitions must be spread too, so each counts as a tenth of the average at least.
	minWeight := int64(1)
	for _, partition := range sizes {
		minWeight += partition.Bytes / int64(10*len(sizes))
	}
	result := placement{}
	for _, partition := range sizes {
		replicas := chooseBrokers(partition, brokers)
		replicas[0].leaders += max(partition.Bytes, minWeight)
		for _, broker := range replicas {
			broker.bytes += partition.Bytes
			broker.weight += max(partition.Bytes, minWeight)
			result[partition.partitionKey] = append(result[partition.partitionKey], broker.id)
		}
	}
	fullest := slices.MinFunc(brokers, func(a, b *brokerSpace) int {
		return cmp.Compare(a.free-a.bytes, b.free-b.bytes)
	})
	if fullest.bytes > fullest.free {
		return nil, fmt.Errorf("%w: broker %d needs %d MiB, but has %d MiB free. The largest "+
			"partition, %d of topic %s, has %d MiB. Restore with a larger spec.storage.size",
			errNoSpace, fullest.id, fullest.bytes>>20+1, fullest.free>>20,
			sizes[0].Partition, sizes[0].Topic, sizes[0].Bytes>>20)
	}
	return result, nil
}

// chooseBrokers returns the brokers for one partition, the one that leads the least first.
func chooseBrokers(partition partitionSize, brokers []*brokerSpace) []*brokerSpace {
	ranked, inRack := slices.Clone(brokers), map[string]int{}
	shortage := func(it *brokerSpace) int64 { return max(0, it.bytes+partition.Bytes-it.free) }
	chosen := ranked[:min(max(1, partition.Factor), len(ranked))]
	for index := range chosen {
		slices.SortStableFunc(ranked[index:], func(a, b *brokerSpace) int {
			return cmp.Or(cmp.Compare(inRack[a.rack], inRack[b.rack]),
				cmp.Compare(shortage(a), shortage(b)), cmp.Compare(a.weight, b.weight))
		})
		inRack[ranked[index].rack]++
	}
	slices.SortStableFunc(chosen, func(a, b *brokerSpace) int {
		return cmp.Compare(a.leaders, b.leaders)
	})
	return chosen
}
