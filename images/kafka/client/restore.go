package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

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

// A restore is one call of the verb `restore`. The part `begin` creates the topics, `load` fills
// them from all brokers, and `end` gives them their settings.
type restore struct {
	*setCall
	*index
	cluster clusterInfo
	files   *fileReader
}

func runRestorePart() error {
	call, err := readSetCall()
	if err != nil {
		return err
	} else if call.Plan == nil || call.Plan.Format != formatVersion {
		return errUnknownFormat
	}
	r := &restore{setCall: call, cluster: call.Plan.Cluster}
	r.files = &fileReader{call.input, call.output}
	if r.index, err = r.files.readIndex(call.Files, "commit."+call.Plan.Coordinator); err != nil {
		return err
	}
	r.preferLongerRetention()
	return call.run(map[string]setPart{"begin": r.begin, "load": r.load, "end": r.end})
}

func (r *restore) begin() (map[string]any, error) {
	if err := r.restoreSettings(); err != nil {
		return nil, fmt.Errorf("cannot restore the cluster-wide broker settings: %w", err)
	}
	var placed placement
	if err := retry(func() (err error) { placed, err = r.placePartitions(); return }); err != nil {
		return nil, err
	}
	for _, topic := range r.Topics {
		if err := retry(func() error { return r.createTopic(topic, placed) }); err != nil {
			return nil, fmt.Errorf("cannot create topic %s: %w", topic.Name, err)
		}
		r.files.reportProgress()
	}
	var loaders []int32
	for _, member := range r.brokerMembers() {
		loaders = append(loaders, r.options.Brokers[member])
	}
	return map[string]any{"Loaders": loaders}, retry(func() (err error) {
		if r.topics, err = r.listTopics(); err != nil {
			return err
		} else if err = r.requireAllTopics(); err == nil {
			_, _, err = r.readBounds() // fails until every partition has a leader
		}
		return err
	})
}

func (r *restore) createTopic(topic topicInfo, placed placement) error {
	it := kmsg.CreateTopicsRequestTopic{Topic: topic.Name, NumPartitions: -1, ReplicationFactor: -1}
	for key, value := range loadingConfigs {
		config := kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value}
		it.Configs = append(it.Configs, config)
	}
	for index := range int32(topic.Partitions) {
		it.ReplicaAssignment = append(it.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{
				Partition: index, Replicas: placed[partitionKey{topic.Name, index}],
			})
	}
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = append(request.Topics, it)
	response, err := request.RequestWith(background, r.client)
	if err == nil {
		err = kerr.ErrorForCode(response.Topics[0].ErrorCode)
	}
	if errors.Is(err, kerr.TopicAlreadyExists) {
		return nil
	}
	return err
}

// requireAllTopics also removes other topics from the catalog.
func (r *restore) requireAllTopics() error {
	restored := kadm.TopicDetails{}
	for _, topic := range r.Topics {
		restored[topic.Name] = r.topics[topic.Name]
		if len(restored[topic.Name].Partitions) != topic.Partitions {
			return fmt.Errorf("the partitions of topic %s have not been created", topic.Name)
		}
	}
	r.topics = restored
	return nil
}

// readTopics relies on `begin`, which has waited until all brokers know the topics.
func (r *restore) readTopics() error {
	metadata, err := r.admin.Metadata(background)
	r.topics = metadata.Topics
	return cmp.Or(err, r.requireAllTopics())
}

func (r *restore) end() (map[string]any, error) {
	var ends offsets
	err := retry(func() (err error) {
		if err = r.readTopics(); err == nil {
			ends, err = r.listOffsets(r.admin.ListEndOffsets)
		}
		if err == nil && ends.digest() != r.options.LoadedDigest {
			err = errors.New("the partitions do not end at the offsets that were loaded, so a " +
				"broker may have lost records. Restore again")
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	// Offsets can only shrink in a restore, so the last one shows whether any has changed.
	var renumbered []string
	for _, partition := range r.Partitions {
		if ends[partition.partitionKey] != partition.End {
			renumbered = append(renumbered, partition.Topic)
		}
	}
	factors := map[string]int{}
	for _, topic := range r.Topics {
		factors[topicID(r.topics[topic.Name])] = topic.Factor
		err := retry(func() error {
			return replaceLoadingConfigs(r.admin, topic.Name, loadingConfigs, r.finalConfigs(topic))
		})
		if err != nil {
			return nil, fmt.Errorf("cannot restore the settings of topic %s: %w", topic.Name, err)
		}
		r.files.reportProgress()
	}
	_, overridden := r.brokerSettings()
	return map[string]any{
		"Factors": factors, "Renumbered": slices.Compact(renumbered),
		"Access": r.cluster.Access, "Omitted": append(r.cluster.Omitted, overridden...),
	}, nil
}

// finalConfigs are a topic's own settings, and the source's retention unless this cluster sets one.
func (r *restore) finalConfigs(topic topicInfo) map[string]string {
	wanted := map[string]string{}
	maps.Copy(wanted, topic.Configs)
	for key, value := range topic.Inherited {
		if _, isSet := r.options.Retention[key]; !isSet {
			wanted[key] = value
		}
	}
	if r.options.KeepExpired {
		wanted["retention.ms"] = "-1"
	}
	return wanted
}

// hasExpired reports whether retention will delete a restored record with the given timestamp.
func (r *restore) hasExpired(topic topicInfo, millis int64) bool {
	effective := map[string]string{}
	maps.Copy(effective, r.options.Retention)
	maps.Copy(effective, r.finalConfigs(topic))
	retention, unset := strconv.ParseInt(effective["retention.ms"], 10, 64)
	if unset != nil {
		retention = (7 * 24 * time.Hour).Milliseconds()
	}
	deletes := strings.Contains(cmp.Or(effective["cleanup.policy"], "delete"), "delete")
	return deletes && millis > 0 && retention >= 0 && retention < time.Now().UnixMilli()-millis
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
