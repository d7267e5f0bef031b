package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var errOldSource = errors.New("the source has no topic IDs, so a recreated topic cannot be " +
	"detected. Upgrade it to Kafka 2.8 or later, including inter.broker.protocol.version")

// These settings depend on the source's brokers, or would weaken this cluster's durability.
var omittedConfig = regexp.MustCompile(
	`^(min\.insync|unclean|remote|local\.retention|internal)\.|throttled\.replicas$`)

// Applications rely on these settings even if a topic inherits them from the source's brokers.
var inheritedKeys = append([]string{
	"delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms", "max.message.bytes",
	"message.timestamp.type", "message.timestamp.before.max.ms", "message.timestamp.after.max.ms",
	"compression.type",
}, retentionKeys...)

// copyConfigs apply until the cutover. Only whole segments are freed when records are deleted.
func copyConfigs() map[string]string {
	configs := maps.Clone(loadingConfigs)
	configs["segment.bytes"] = fmt.Sprint(2 * maxSourceBytes)
	return configs
}

func nullable(configs map[string]string) map[string]*string {
	result := map[string]*string{}
	for key, value := range configs {
		result[key] = &value
	}
	return result
}

func createCopy(admin *kadm.Client, name string, partitions int) error {
	result, err := admin.CreateTopic(background, int32(partitions), -1, nullable(copyConfigs()), name)
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("cannot create topic %s: %w %s", name, err, result.ErrMessage)
	}
	return nil
}

// listSource reads the selected topics and their settings.
func (i *importer) listSource() error {
	topics, err := i.source.listTopics()
	if err = cmp.Or(err, topics.Error()); err != nil {
		return fmt.Errorf("cannot list the topics on all advertised brokers of the source: %w", err)
	}
	// Kafka would omit the groups of such a partition without an error.
	for index, partition := range topics[offsetsTopic].Partitions {
		if partition.Leader < 0 {
			return fmt.Errorf("partition %d of topic %s has no leader. Recover the source's "+
				"brokers", index, offsetsTopic)
		}
	}
	i.unselected, i.configs = nil, map[string]map[string]kadm.Config{}
	for name, topic := range topics {
		if topic.ID == (kadm.TopicID{}) {
			return permanent{errOldSource}
		} else if !i.options.selects(name) {
			delete(topics, name)
			if name != offsetsTopic {
				i.unselected = append(i.unselected, name)
			}
		}
	}
	i.source.topics = topics
	described, err := i.source.admin.DescribeTopicConfigs(background, topics.Names()...)
	for _, topic := range described {
		err, i.configs[topic.Name] = cmp.Or(err, topic.Err), map[string]kadm.Config{}
		for _, config := range topic.Configs {
			i.configs[topic.Name][config.Key] = config
		}
	}
	if err != nil {
		return fmt.Errorf("cannot read the settings of the source's topics: %w Check that the "+
			"user has DescribeConfigs on them", err)
	}
	return nil
}

func (i *importer) sourceConfig(topic, key string) string {
	config := i.configs[topic][key]
	return config.MaybeValue()
}

func (i *importer) listTarget() (err error) {
	i.target.topics, err = i.target.listTopics()
	delete(i.target.topics, offsetsTopic)
	return err
}

// validateConfigs returns the topic that this cluster would create with these settings.
func (i *importer) validateConfigs(configs map[string]string) (kadm.CreateTopicResponse, error) {
	const name = journalTopic + "_validation"
	results, err := i.target.admin.ValidateCreateTopics(background, 1, -1, nullable(configs), name)
	if err = cmp.Or(err, results.Error()); err != nil {
		err = fmt.Errorf("%w %s", err, results[name].ErrMessage)
	}
	return results[name], err
}

// finalConfigs returns the settings that each topic gets in the cutover, and the omitted keys.
func (i *importer) finalConfigs() (all map[string]map[string]string, omitted []string, _ error) {
	defaults, err := i.validateConfigs(nil)
	if err != nil {
		return nil, nil, err
	}
	all, validated := map[string]map[string]string{}, map[string]bool{}
	for _, name := range i.source.topics.Names() {
		wanted := map[string]string{}
		for key, config := range i.configs[name] {
			fallback, isKnown := defaults.Configs[key]
			isOwn := config.Source == kmsg.ConfigSourceDynamicTopicConfig
			differs := config.MaybeValue() != fallback.MaybeValue()
			if isOwn && (!isKnown || omittedConfig.MatchString(key)) {
				omitted = append(omitted, key)
			} else if isOwn || differs && slices.Contains(inheritedKeys, key) {
				wanted[key] = config.MaybeValue()
			}
		}
		if text := fmt.Sprintf("%q", wanted); !validated[text] {
			if _, err := i.validateConfigs(wanted); err != nil {
				return nil, nil, fmt.Errorf("this Database rejects a setting of topic %s: %w. "+
					"Change it at the source", name, err)
			}
			validated[text] = true
		}
		all[name] = wanted
	}
	return all, omitted, nil
}

// checkOwnership fails if this cluster has a topic that the import has not announced.
func (i *importer) checkOwnership() error {
	for name := range i.target.topics {
		if i.journal.Topics[name] == nil {
			return fmt.Errorf("%w: this Database already has topic %s. Import into a new Database",
				errRefused, name)
		}
	}
	return nil
}

// reconcileTopics gives this cluster the source's topics and partitions.
func (i *importer) reconcileTopics() error {
	if err := retryTransient(i.listTarget); err != nil {
		return err
	}
	if err := cmp.Or(i.checkOwnership(), retryTransient(i.listSource)); err != nil {
		return err
	}
	if err := i.deleteStaleCopies(); err != nil {
		return err
	}
	hasChanged := false
	for name, topic := range i.source.topics {
		known := cmp.Or(i.journal.Topics[name],
			&importedTopic{SourceID: topic.ID.String(), Since: i.journal.next})
		for len(known.Partitions) < len(topic.Partitions) {
			known.Partitions, hasChanged = append(known.Partitions, &position{Epoch: noEpoch}), true
		}
		i.journal.Topics[name] = known
	}
	if hasChanged {
		if err := i.journal.save(); err != nil {
			return err
		}
	}
	for name, topic := range i.source.topics {
		var err error
		if existing := len(i.target.topics[name].Partitions); existing == 0 {
			err = createCopy(i.target.admin, name, len(topic.Partitions))
		} else if existing < len(topic.Partitions) {
			_, err = i.target.admin.UpdatePartitions(background, len(topic.Partitions), name)
		}
		if err != nil {
			return err
		}
	}
	return i.awaitTarget()
}

func (i *importer) deleteStaleCopies() error {
	request := kmsg.NewPtrDeleteTopicsRequest()
	var stale []string
	for name, known := range i.journal.Topics {
		topic, isListed := i.source.topics[name]
		if !isListed && !known.IsDiscarded {
			// A topic is also missing from the list if the user has lost access to it.
			now, err := i.source.admin.Metadata(background, name)
			if !errors.Is(now.Topics.Error(), kerr.UnknownTopicOrPartition) {
				return errors.Join(fmt.Errorf("the source no longer lists topic %s. Restore the "+
					"user's access to it, or retry the import to omit it", name), err)
			}
		}
		if known.IsDiscarded || known.SourceID != topic.ID.String() {
			known.IsDiscarded, stale = true, append(stale, name)
			if own, exists := i.target.topics[name]; exists {
				request.Topics = append(request.Topics, kmsg.DeleteTopicsRequestTopic{TopicID: own.ID})
			}
		}
	}
	if len(stale) == 0 {
		return nil
	}
	if err := i.journal.save(); err != nil {
		return err
	}
	err := retryTransient(func() error {
		_, err := request.RequestWith(background, i.target.client)
		err = cmp.Or(err, i.listTarget())
		if err == nil && slices.ContainsFunc(stale, i.target.topics.Has) {
			return fmt.Errorf("cannot delete the outdated copies of %s", abbreviate(stale))
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, name := range stale {
		delete(i.journal.Topics, name)
	}
	return i.journal.save()
}

// awaitTarget waits until all brokers know the announced partitions.
func (i *importer) awaitTarget() error {
	return retryTransient(func() error {
		err := i.listTarget()
		for name, topic := range i.journal.Topics {
			if err == nil && len(i.target.topics[name].Partitions) != len(topic.Partitions) {
				err = fmt.Errorf("the partitions of topic %s have not been created yet", name)
			}
		}
		return err
	})
}
