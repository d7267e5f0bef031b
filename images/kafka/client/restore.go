package main

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const flushBytes = 900 << 10

// While a topic is loaded, it accepts every record unchanged and deletes none. Each replica
// flushes the records before they are acknowledged.
var loadingConfigs = map[string]string{
	"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1",
	"compression.type":                "producer",
	"flush.messages":                  "1",
	"max.message.bytes":               strconv.Itoa(math.MaxInt32),
	"message.timestamp.type":          "CreateTime",
	"message.timestamp.before.max.ms": strconv.Itoa(math.MaxInt64),
	"message.timestamp.after.max.ms":  strconv.Itoa(math.MaxInt64),
}

// Indexed by the codec's number in a record batch.
var codecs = []kgo.CompressionCodec{
	kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(),
	kgo.ZstdCompression(),
}

type restoredPartition struct {
	partitionKey
	number int64
	// The first and the next offset in this cluster, and the source's offset after the last record.
	start, end, sourceEnd int64
	commits               []*groupOffset
}

// A gap is a record whose offset at the source does not follow that of the previous record.
type gap struct{ Partition, SourceOffset, Offset int64 }

// A loader produces the records of a backup into a running cluster. Kafka assigns consecutive
// offsets, so records after a gap are renumbered and the offsets of groups are translated.
type loader struct {
	client  *kgo.Client
	admin   *kadm.Client
	options struct {
		Brokers     int
		KeepExpired bool
		MaxPadding  paddingBudget
		// The time within which brokers save the start offsets of their partitions.
		CheckpointMillis time.Duration
		// The retention settings that topics inherit from this cluster's spec.config.
		Retention map[string]string
		// This cluster's spec.config.
		Settings map[string]string
	}
	cluster   clusterInfo
	placement placement
	topics    map[string]topicInfo
	// The timestamp of each topic's oldest record.
	oldest     map[string]int64
	partitions map[partitionKey]*restoredPartition
	current    *restoredPartition
	// Every transaction leaves a gap, so there can be too many for memory.
	gaps *bufio.Writer
	// The topics in which an offset differs from the source's.
	renumbered     map[string]bool
	paddingDeleted time.Time

	producers map[byte]*kgo.Client
	codec     byte
	buffered  int
	failure   *kgo.FirstErrPromise
}

func restore() error {
	client, err := newLocalClient()
	if err != nil {
		return err
	}
	gapFile, err := os.CreateTemp("/data", "restore-offsets")
	if err != nil {
		return err
	}
	os.Remove(gapFile.Name())
	l := &loader{
		client: client, admin: kadm.NewClient(client), gaps: bufio.NewWriter(gapFile),
		topics: map[string]topicInfo{}, oldest: map[string]int64{},
		partitions: map[partitionKey]*restoredPartition{}, producers: map[byte]*kgo.Client{},
		failure: &kgo.FirstErrPromise{}, renumbered: map[string]bool{},
	}
	if err := readOptions(&l.options); err != nil {
		return err
	}
	if err := readFrames(os.Stdin, l.load); err != nil {
		return err
	}
	if err := errors.Join(l.flush(), l.gaps.Flush()); err != nil {
		return err
	}
	// Until that checkpoint, a crash of all replicas would make the padding visible again.
	time.Sleep(time.Until(l.paddingDeleted.Add(l.options.CheckpointMillis * time.Millisecond)))
	if err := retry(l.verifyOffsets); err != nil {
		return err
	}
	if err := l.commitOffsets(io.NewSectionReader(gapFile, 0, math.MaxInt64)); err != nil {
		return err
	}
	factors, expired := map[string]int{}, []string{}
	for name, topic := range l.topics {
		var hasExpired bool
		err := retry(func() (err error) { hasExpired, err = l.configure(topic); return err })
		if err != nil {
			return fmt.Errorf("cannot restore the settings of topic %s: %w", name, err)
		}
		if factors[name] = topic.Factor; hasExpired {
			expired = append(expired, name)
		}
	}
	return writeResult(map[string]any{
		"Factors": factors, "Expired": expired, "Renumbered": l.renumbered,
		"Access": l.cluster.Access, "Omitted": l.cluster.Omitted,
	})
}

func (l *loader) load(kind byte, content []byte) error {
	switch kind {
	case clusterFrame:
		if json.Unmarshal(content, &l.cluster) != nil {
			return errCorrupt
		}
		if err := l.restoreSettings(); err != nil {
			return fmt.Errorf("cannot restore the cluster-wide broker settings: %w", err)
		}
		return retry(l.placePartitions)
	case topicFrame:
		var topic topicInfo
		if json.Unmarshal(content, &topic) != nil || strings.HasPrefix(topic.Name, "__backlot_") {
			return errCorrupt
		}
		if err := retry(func() error { return l.createTopic(topic) }); err != nil {
			return fmt.Errorf("cannot create topic %s: %w", topic.Name, err)
		}
		l.topics[topic.Name] = topic
		for index := range int32(topic.Partitions) {
			if key := (partitionKey{topic.Name, index}); l.partitions[key] == nil {
				number := int64(len(l.partitions))
				l.partitions[key] = &restoredPartition{partitionKey: key, number: number}
			}
		}
		return nil
	case partitionFrame:
		var info partitionInfo
		if json.Unmarshal(content, &info) != nil || l.partitions[info.partitionKey] == nil {
			return errCorrupt
		}
		return l.selectPartition(info)
	case recordFrame:
		return l.produce(content)
	case commitFrame:
		var commit groupOffset
		if json.Unmarshal(content, &commit) != nil || l.partitions[commit.partitionKey] == nil {
			return errCorrupt
		}
		partition := l.partitions[commit.partitionKey]
		partition.commits = append(partition.commits, &commit)
		return nil
	}
	return errCorrupt
}

func (l *loader) selectPartition(info partitionInfo) error {
	l.current = l.partitions[info.partitionKey]
	if l.options.MaxPadding.take(info.Start) > 0 {
		if err := l.flush(); err != nil {
			return err
		}
		if err := l.pad(l.current, info.Start); err != nil {
			return fmt.Errorf("cannot restore the first offset of partition %d of topic %s: %w",
				info.Partition, info.Topic, err)
		}
	}
	if info.End > l.current.end {
		l.renumbered[info.Topic] = true
	}
	return l.useCodec(0)
}

func (l *loader) topicRequest(topic topicInfo) kmsg.CreateTopicsRequestTopic {
	it := kmsg.CreateTopicsRequestTopic{Topic: topic.Name, NumPartitions: -1, ReplicationFactor: -1}
	for key, value := range loadingConfigs {
		config := kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value}
		it.Configs = append(it.Configs, config)
	}
	count, factor := int32(topic.Partitions), min(topic.Factor, l.options.Brokers)
	for index := range count {
		replicas := l.placement[partitionKey{topic.Name, index}]
		if len(replicas) != factor { // Kafka places a topic that was created during the backup
			it.NumPartitions, it.ReplicationFactor, it.ReplicaAssignment = count, int16(factor), nil
			break
		}
		it.ReplicaAssignment = append(it.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: index, Replicas: replicas})
	}
	return it
}

// createTopic creates a topic, or adds the partitions that it gained during the backup.
func (l *loader) createTopic(topic topicInfo) error {
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = append(request.Topics, l.topicRequest(topic))
	response, err := request.RequestWith(background, l.client)
	if err == nil {
		err = kerr.ErrorForCode(response.Topics[0].ErrorCode)
	}
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return err
	}
	known := l.topics[topic.Name].Partitions
	if known == 0 || known == topic.Partitions {
		return nil
	}
	results, err := l.admin.UpdatePartitions(background, topic.Partitions, topic.Name)
	if err = cmp.Or(err, results.Error()); err != nil && !errors.Is(err, kerr.InvalidPartitions) {
		return err
	}
	// New producers see the new partitions.
	if err := l.flush(); err != nil {
		return permanent{err}
	}
	for _, producer := range l.producers {
		producer.Close()
	}
	clear(l.producers)
	time.Sleep(time.Second)
	return nil
}

// useCodec selects a producer. The previous one is flushed to preserve the order of records.
func (l *loader) useCodec(codec byte) (err error) {
	if codec != l.codec {
		err, l.codec = l.flush(), codec
	}
	return err
}

func (l *loader) producer(codec byte) (_ *kgo.Client, err error) {
	if l.producers[codec] == nil {
		l.producers[codec], err = newLocalClient(
			kgo.ProducerBatchCompression(codecs[codec]),
			kgo.ProducerBatchMaxBytes(maxFrameBytes+1<<20),
			kgo.RecordDeliveryTimeout(retryTimeout), kgo.UnknownTopicRetries(-1))
	}
	return l.producers[codec], err
}

func (l *loader) produce(content []byte) error {
	record, codec, err := decodeRecord(content)
	partition := l.current
	if err != nil || partition == nil || record.Offset < partition.sourceEnd {
		return errCorrupt
	}
	// A consumer may support only the codecs of the records that it has yet to read.
	if int(codec) < len(codecs) {
		if err := l.useCodec(codec); err != nil {
			return err
		}
	}
	producer, err := l.producer(l.codec)
	if err != nil {
		return err
	}
	if record.Offset != partition.sourceEnd || partition.end == 0 {
		binary.Write(l.gaps, binary.BigEndian, gap{partition.number, record.Offset, partition.end})
		if record.Offset != partition.end {
			l.renumbered[partition.Topic] = true
		}
	}
	partition.end, partition.sourceEnd = partition.end+1, record.Offset+1
	if millis := record.Timestamp.UnixMilli(); millis > 0 {
		l.oldest[partition.Topic] = min(millis, cmp.Or(l.oldest[partition.Topic], millis))
	}
	if l.buffered += len(content); l.buffered > flushBytes {
		if err := l.flush(); err != nil {
			return err
		}
		l.buffered = len(content)
	}
	record.Topic, record.Partition = partition.Topic, partition.Partition
	producer.Produce(background, record, l.failure.Promise())
	return nil
}

func (l *loader) flush() error {
	if producer := l.producers[l.codec]; producer != nil {
		producer.Flush(background)
	}
	l.buffered = 0
	if err := l.failure.Err(); err != nil {
		return fmt.Errorf("cannot write the restored records: %w", err)
	}
	return nil
}

// commitOffsets moves each group to the first restored record that it had not consumed.
func (l *loader) commitOffsets(gapFile io.Reader) error {
	byNumber, translated := map[int64]*restoredPartition{}, map[*groupOffset]int64{}
	for _, partition := range l.partitions {
		byNumber[partition.number] = partition
	}
	for input := bufio.NewReader(gapFile); ; {
		var next gap
		if err := binary.Read(input, binary.BigEndian, &next); err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		for _, commit := range byNumber[next.Partition].commits {
			if distance := commit.Offset - next.SourceOffset; distance >= 0 {
				translated[commit] = next.Offset + distance
			} else {
				translated[commit] = min(translated[commit], next.Offset)
			}
		}
	}
	groups, isShare := map[string]kadm.Offsets{}, map[string]bool{}
	for _, partition := range l.partitions {
		for _, commit := range partition.commits {
			offsets := groups[commit.Group]
			offsets.Add(kadm.Offset{
				Topic: commit.Topic, Partition: commit.Partition, Metadata: commit.Metadata,
				At: min(max(translated[commit], partition.start), partition.end), LeaderEpoch: -1,
			})
			groups[commit.Group], isShare[commit.Group] = offsets, commit.IsShare
		}
	}
	for group, offsets := range groups {
		err := retry(func() error { return writeOffsets(l.admin, group, isShare[group], offsets) })
		if err != nil {
			return fmt.Errorf("cannot restore the offsets of group %q: %w", group, err)
		}
	}
	return nil
}

// configure replaces loadingConfigs with the topic's own settings. It adds the source's retention
// unless this cluster sets one. It reports whether retention will delete restored records.
func (l *loader) configure(topic topicInfo) (hasExpired bool, err error) {
	wanted, effective := map[string]string{}, map[string]string{}
	maps.Copy(wanted, topic.Configs)
	maps.Copy(effective, l.options.Retention)
	for key, value := range topic.Inherited {
		if _, isSet := effective[key]; !isSet {
			wanted[key] = value
		}
	}
	if l.options.KeepExpired {
		wanted["retention.ms"] = "-1"
	}
	err = replaceLoadingConfigs(l.admin, topic.Name, loadingConfigs, wanted)
	maps.Copy(effective, wanted)
	retention, unset := strconv.ParseInt(effective["retention.ms"], 10, 64)
	if unset != nil {
		retention = (7 * 24 * time.Hour).Milliseconds()
	}
	oldest := l.oldest[topic.Name]
	deletes := strings.Contains(cmp.Or(effective["cleanup.policy"], "delete"), "delete")
	return deletes && oldest > 0 && retention >= 0 && retention < time.Now().UnixMilli()-oldest, err
}

func replaceLoadingConfigs(
	admin *kadm.Client, topic string, loading, wanted map[string]string,
) error {
	var changes []kadm.AlterConfig
	for key, value := range wanted {
		changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: key, Value: &value})
	}
	for key := range loading {
		if _, isWanted := wanted[key]; !isWanted {
			changes = append(changes, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: key})
		}
	}
	results, err := admin.AlterTopicConfigs(background, changes, topic)
	for _, result := range results {
		if result.Err != nil {
			err = fmt.Errorf("%w %s", result.Err, result.ErrMessage)
		}
	}
	return err
}
