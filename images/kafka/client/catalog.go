package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const offsetsTopic = "__consumer_offsets"

var retentionKeys = []string{"cleanup.policy", "retention.ms", "retention.bytes"}

// A catalog is a cluster and the topics that are being read from it.
type catalog struct {
	client *kgo.Client
	admin  *kadm.Client
	topics kadm.TopicDetails
	// How long a partition can be unavailable, if not transientTimeout.
	leaderTimeout time.Duration
	// Whether fetches name the leader epoch, which then identifies the replica that was read.
	checksLeaderEpoch bool
}

func newCatalog(client *kgo.Client) catalog {
	return catalog{client: client, admin: kadm.NewClient(client)}
}

func isSameTopic(a, b kadm.TopicDetail) bool {
	return a.ID == b.ID && len(a.Partitions) == len(b.Partitions)
}

// listTopics returns the application topics and offsetsTopic.
func (c *catalog) listTopics() (kadm.TopicDetails, error) {
	metadata, err := c.admin.Metadata(background)
	if err != nil {
		return nil, err
	}
	// A lagging broker may not know a topic for which another has acknowledged writes.
	for _, id := range metadata.Brokers.NodeIDs() {
		other, err := kmsg.NewPtrMetadataRequest().RequestWith(background, c.client.Broker(int(id)))
		if err != nil {
			return nil, err
		}
		for _, topic := range other.Topics {
			known := metadata.Topics[*topic.Topic]
			if known.ID != topic.TopicID || len(known.Partitions) != len(topic.Partitions) {
				return nil, fmt.Errorf("the brokers disagree about topic %s", *topic.Topic)
			}
		}
	}
	maps.DeleteFunc(metadata.Topics, func(name string, topic kadm.TopicDetail) bool {
		return topic.IsInternal && name != offsetsTopic || strings.HasPrefix(name, "__backlot_")
	})
	return metadata.Topics, nil
}

func (c *catalog) partitions() (keys []partitionKey) {
	for _, topic := range c.topics.Sorted() {
		for index := range int32(len(topic.Partitions)) {
			keys = append(keys, partitionKey{topic.Topic, index})
		}
	}
	return keys
}

func topicID(topic kadm.TopicDetail) string {
	return base64.RawURLEncoding.EncodeToString(topic.ID[:])
}

func (c *catalog) id(key partitionKey) partitionID {
	return partitionID{topicID(c.topics[key.Topic]), key.Partition}
}

type offsetLister func(context.Context, ...string) (kadm.ListedOffsets, error)

func (c *catalog) listOffsets(list offsetLister) (offsets, error) {
	found := offsets{}
	if len(c.topics) == 0 {
		return found, nil
	}
	listed, err := list(background, c.topics.Names()...)
	for _, key := range c.partitions() {
		it, ok := listed.Lookup(key.Topic, key.Partition)
		if !ok || it.Err != nil || it.Offset < 0 {
			return nil, fmt.Errorf("cannot read the offsets of partition %d of topic %s: %w",
				key.Partition, key.Topic, cmp.Or(it.Err, err, error(kerr.LeaderNotAvailable)))
		}
		found[key] = it.Offset
	}
	return found, nil
}

// readBounds returns the start offsets and the last stable offsets.
func (c *catalog) readBounds() (starts, ends offsets, err error) {
	if starts, err = c.listOffsets(c.admin.ListStartOffsets); err == nil {
		ends, err = c.listOffsets(c.admin.ListCommittedOffsets)
	}
	return starts, ends, err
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

// describeTopics returns the application topics by name, with their current replication factors.
func (c *catalog) describeTopics() (map[string]topicInfo, error) {
	infos := map[string]topicInfo{}
	for names := range slices.Chunk(c.topics.Names(), 100) { // limits the size of a response
		described, err := c.admin.DescribeTopicConfigs(background, names...)
		for _, topic := range described {
			err = cmp.Or(err, topic.Err)
			infos[topic.Name] = newTopicInfo(c.topics[topic.Name], topic.Configs)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot read the settings of the topics: %w", err)
		}
	}
	delete(infos, offsetsTopic)
	return infos, nil
}

func newTopicInfo(topic kadm.TopicDetail, configs []kadm.Config) topicInfo {
	info := topicInfo{
		Name: topic.Topic, Partitions: len(topic.Partitions),
		Configs: map[string]string{}, Inherited: map[string]string{},
	}
	info.Factor = topic.Partitions.NumReplicas()
	for _, config := range configs {
		key, value := config.Key, config.MaybeValue()
		isOwn := config.Source == kmsg.ConfigSourceDynamicTopicConfig
		isDefault := config.Source == kmsg.ConfigSourceDefaultConfig
		if isOwn && !strings.HasSuffix(key, "throttled.replicas") { // these contain broker IDs
			info.Configs[key] = value
		} else if slices.Contains(retentionKeys, key) && !isDefault {
			info.Inherited[key] = value
		}
		switch key {
		case "cleanup.policy":
			info.IsCompacted = strings.Contains(value, "compact")
		case "delete.retention.ms":
			info.TombstoneMillis, _ = strconv.ParseInt(value, 10, 64)
		}
	}
	return info
}
