package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	offsetsTopic = "__consumer_offsets"
	// The backup is cut after a pass that takes less than this, or after maxPasses.
	shortPass = 5 * time.Second
	maxPasses = 5
	maxCuts   = 5
	// The limit instead of maxCuts while Kafka removes records right after each cut.
	maxPurgedCuts = 30
	// Since KIP-915, Kafka extends offset commits with tagged fields instead of new versions.
	maxCommitVersion = 4
)

var retentionKeys = []string{"cleanup.policy", "retention.ms", "retention.bytes"}

// A catalog is a cluster and the topics that are being read from it.
type catalog struct {
	client *kgo.Client
	admin  *kadm.Client
	topics kadm.TopicDetails
}

func newCatalog(client *kgo.Client) catalog {
	return catalog{client: client, admin: kadm.NewClient(client)}
}

// A backup copies committed records in passes until it has caught up. It then chooses a cut, and
// spools the few remaining records before compaction or deletion can remove them.
type backup struct {
	catalog
	output  *streamWriter
	options struct {
		// The replication factors that topics should have, by name.
		Factors    map[string]int
		MaxPadding paddingBudget
		Cluster    clusterInfo
	}

	written map[string]topicInfo
	// All committed records below these offsets are in the backup.
	copied  offsets
	current partitionKey
	commits map[groupPartition]groupOffset
	// Share groups do not keep their offsets in offsetsTopic.
	shareOffsets []groupOffset

	// The inputs of estimateSpace.
	streamBytes, logBytes, padding map[partitionKey]int64
}

func backUp() error {
	client, err := newLocalClient()
	if err != nil {
		return err
	}
	b := &backup{
		catalog: newCatalog(client), output: newStreamWriter(os.Stdout),
		written: map[string]topicInfo{}, copied: offsets{},
		commits: map[groupPartition]groupOffset{}, padding: map[partitionKey]int64{},
		streamBytes: map[partitionKey]int64{}, logBytes: map[partitionKey]int64{},
	}
	if err := readOptions(&b.options); err != nil {
		return err
	}
	if err := retry(b.writeCluster); err != nil {
		return err
	}
	var rest *tail
	for attempt := 1; rest == nil; attempt++ {
		if err := b.catchUp(); err != nil {
			return err
		}
		if err := retry(b.readShareOffsets); err != nil {
			return err
		}
		if rest, err = b.prepareCut(); err != nil && attempt >= attemptLimit(err) {
			return err
		}
	}
	for _, key := range b.partitions() {
		visit := func(record *kgo.Record) error { return b.copyRecord(key, record) }
		if err := rest.copy(key, visit); err != nil {
			return err
		}
		if end := rest.end.last[key]; key.Topic != offsetsTopic {
			b.selectPartition(partitionInfo{key, end, end})
		}
	}
	b.measureLogs(b.logBytes)
	commits := slices.SortedFunc(maps.Values(b.commits), compareCommits)
	for _, commit := range append(commits, b.shareOffsets...) {
		if int(commit.Partition) < b.written[commit.Topic].Partitions {
			b.output.putJSON(commitFrame, commit)
		}
	}
	result := map[string]any{"Topics": len(b.written), "IsSimultaneous": rest.end.isSimultaneous}
	result["Space"] = b.estimateSpace()
	return errors.Join(b.output.finish(), writeResult(result))
}

func attemptLimit(err error) int {
	switch {
	case errors.Is(err, errTailChanged):
		return maxPurgedCuts
	case errors.Is(err, errNoCoordinator): // already retried for retryTimeout
		return 1
	}
	return maxCuts
}

func compareCommits(a, b groupOffset) int {
	return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic),
		cmp.Compare(a.Partition, b.Partition))
}

func (b *backup) catchUp() error {
	for range maxPasses {
		began := time.Now()
		var stable offsets
		err := retry(func() (err error) {
			if err = b.writeTopics(); err == nil {
				stable, err = b.listOffsets(b.admin.ListCommittedOffsets)
			}
			return err
		})
		if err != nil {
			return err
		}
		for _, key := range b.partitions() {
			visit := func(record *kgo.Record) error { return b.copyRecord(key, record) }
			if err := b.read(key, b.copied[key], stable[key], false, visit); err != nil {
				return err
			}
			b.copied[key] = max(b.copied[key], stable[key])
		}
		if time.Since(began) < shortPass {
			break
		}
	}
	return nil
}

// prepareCut writes nothing to the backup, so it can be repeated.
func (b *backup) prepareCut() (*tail, error) {
	var end *cut
	if err := retry(func() (err error) { end, err = b.findCut(); return err }); err != nil {
		return nil, err
	}
	if now, err := b.listTopics(); err != nil {
		return nil, err
	} else if !maps.EqualFunc(now, b.topics, isSameTopic) {
		return nil, errors.New("topics were created or changed during every attempt to " +
			"finish the backup. Retry when topics change less often")
	}
	fetch := func(key partitionKey, from, to int64, visit visitor) error {
		return b.read(key, from, to, true, visit)
	}
	rest := &tail{end: end, copied: b.copied, fetch: fetch, spool: newSpool("/data")}
	if err := rest.scan(b.partitions()); err != nil {
		rest.spool.file.Close()
		return nil, err
	}
	return rest, nil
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

func (b *backup) factor(topic kadm.TopicDetail) int {
	return cmp.Or(b.options.Factors[topic.Topic], topic.Partitions.NumReplicas())
}

func (b *backup) writeCluster() error {
	topics, err := b.listTopics()
	if err != nil {
		return err
	}
	delete(topics, offsetsTopic)
	b.measureLogs(b.logBytes)
	info := b.options.Cluster
	for _, topic := range topics.Sorted() {
		for index := range int32(len(topic.Partitions)) {
			key := partitionKey{topic.Topic, index}
			info.Sizes = append(info.Sizes, partitionSize{key, b.factor(topic), b.logBytes[key]})
		}
	}
	b.output.putJSON(clusterFrame, info)
	return nil
}

// writeTopics updates the list of topics, and writes those that are new or have changed.
func (b *backup) writeTopics() error {
	topics, err := b.listTopics()
	if err != nil {
		return err
	}
	for name, known := range b.topics {
		if topics[name].ID != known.ID {
			return permanent{fmt.Errorf("topic %s was deleted during the backup", name)}
		}
	}
	b.topics = topics
	for _, topic := range topics.Sorted() {
		if topic.Topic == offsetsTopic {
			continue
		}
		configs, err := describeTopic(b.admin, topic.Topic)
		if err != nil {
			return err
		}
		info := topicInfo{
			Name: topic.Topic, Partitions: len(topic.Partitions),
			Factor:  b.factor(topic),
			Configs: map[string]string{}, Inherited: map[string]string{},
		}
		for key, config := range configs {
			isOwn := config.Source == kmsg.ConfigSourceDynamicTopicConfig
			if isOwn && !strings.HasSuffix(key, "throttled.replicas") { // these contain broker IDs
				info.Configs[key] = config.MaybeValue()
			} else if slices.Contains(retentionKeys, key) && !isDefault(config) {
				info.Inherited[key] = config.MaybeValue()
			}
		}
		if !reflect.DeepEqual(info, b.written[info.Name]) {
			b.written[info.Name] = info
			b.output.putJSON(topicFrame, info)
		}
	}
	return nil
}

func isDefault(config kadm.Config) bool {
	return config.Source == kmsg.ConfigSourceDefaultConfig
}

func describeTopic(admin *kadm.Client, name string) (map[string]kadm.Config, error) {
	described, err := admin.DescribeTopicConfigs(background, name)
	configs := map[string]kadm.Config{}
	for _, topic := range described {
		err = errors.Join(err, topic.Err)
		for _, config := range topic.Configs {
			configs[config.Key] = config
		}
	}
	return configs, err
}

func (c *catalog) partitions() (keys []partitionKey) {
	for _, topic := range c.topics.Sorted() {
		for index := range int32(len(topic.Partitions)) {
			keys = append(keys, partitionKey{topic.Topic, index})
		}
	}
	return keys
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

// read visits the records from offset to end, except those that have been deleted. It follows the
// partition's leader.
func (b *backup) read(
	key partitionKey, offset, end int64, uncommitted bool, visit func(*kgo.Record) error,
) error {
	topic := b.topics[key.Topic]
	leader := topic.Partitions[key.Partition].Leader
	request := fetchRequest{topic.ID, key.Partition, 1 << 20, offset, uncommitted}
	for request.Offset < end {
		var records []*kgo.Record
		err := retry(func() error {
			fetched, next, err := request.send(background, b.client.Broker(int(leader)))
			if errors.Is(err, kerr.OffsetOutOfRange) {
				starts, _ := b.admin.ListStartOffsets(background, key.Topic)
				if start, _ := starts.Lookup(key.Topic, key.Partition); start.Offset > request.Offset {
					next, err = start.Offset, nil
				}
			}
			if err == nil {
				records, request.Offset = fetched, next
			} else if now, _ := b.admin.Metadata(background, key.Topic); now.Topics.Has(key.Topic) {
				leader = now.Topics[key.Topic].Partitions[key.Partition].Leader
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("cannot read offset %d of partition %d of topic %s: %w",
				request.Offset, key.Partition, key.Topic, err)
		}
		for _, record := range records {
			if record.Offset >= end {
				break
			}
			if err := visit(record); err != nil {
				return err
			}
		}
	}
	return nil
}

func (b *backup) copyRecord(key partitionKey, record *kgo.Record) error {
	if key.Topic == offsetsTopic {
		return b.applyCommit(record)
	}
	if key != b.current {
		info := partitionInfo{partitionKey: key}
		if !record.Attrs.IsTransactional() { // otherwise the markers leave gaps
			info.Start = record.Offset
		}
		b.selectPartition(info)
	}
	content := encodeRecord(record)
	b.streamBytes[key] += int64(len(content))
	return b.output.put(recordFrame, content)
}

func (b *backup) selectPartition(info partitionInfo) {
	b.current = info.partitionKey
	if b.streamBytes[b.current] > 0 || !b.written[info.Topic].needsPadding() {
		info.Start = 0
	}
	b.padding[b.current] += b.options.MaxPadding.take(info.Start)
	b.output.putJSON(partitionFrame, info)
}

// applyCommit tracks group offsets in their log, which shows the transaction of each commit.
func (b *backup) applyCommit(record *kgo.Record) error {
	// Types 0 and 1 are offset commits. The others describe the members of groups.
	if len(record.Key) < 2 || record.Key[0] != 0 || record.Key[1] > 1 {
		return nil
	}
	var key kmsg.OffsetCommitKey
	var value kmsg.OffsetCommitValue
	err := key.ReadFrom(record.Key)
	id := groupPartition{key.Group, partitionKey{key.Topic, key.Partition}}
	if record.Value == nil {
		delete(b.commits, id)
	} else {
		err = errors.Join(err, value.ReadFrom(record.Value))
		if value.Version > maxCommitVersion {
			err = fmt.Errorf("this image does not support record version %d", value.Version)
		}
		b.commits[id] = groupOffset{id, value.Offset, value.Metadata, false}
	}
	if err != nil {
		return fmt.Errorf("cannot decode an offset of consumer group %q: %w", key.Group, err)
	}
	return nil
}
