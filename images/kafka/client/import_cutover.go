package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// The source is observed for at least this time.
	quietPeriod = 1500 * time.Millisecond
	// A consumer that stops without leaving its group stays a member for 45 seconds by default.
	memberTimeout = time.Minute
)

// A cutoverResult has everything that `open` needs.
type cutoverResult struct {
	ID      string
	Configs map[string]map[string]string
	Commits []groupOffset
}

// An observation is the state of the source that must not change during `finalize`.
type observation struct {
	time    time.Time
	topics  kadm.TopicDetails
	ends    offsets
	commits []groupOffset
	active  []string
}

// logEnds includes the records above the high watermark. They cannot be read until a stalled
// follower catches up, but a producer with acks=1 has had their acknowledgement.
func (c *catalog) logEnds() (offsets, error) {
	const debuggingReplica, latest = -2, -1
	ends, err := c.listOffsets(c.admin.ListEndOffsets)
	if err != nil || len(ends) == 0 {
		return ends, err
	}
	request := kmsg.NewPtrListOffsetsRequest()
	request.ReplicaID = debuggingReplica
	for name, details := range c.topics {
		topic := kmsg.ListOffsetsRequestTopic{Topic: name}
		for index := range details.Partitions {
			partition := kmsg.NewListOffsetsRequestTopicPartition()
			partition.Partition, partition.Timestamp = index, latest
			topic.Partitions = append(topic.Partitions, partition)
		}
		request.Topics = append(request.Topics, topic)
	}
	response, err := request.RequestWith(background, c.client)
	if err != nil {
		return nil, fmt.Errorf("cannot read the source's log end offsets: %w", err)
	}
	for _, topic := range response.Topics {
		for _, it := range topic.Partitions {
			key := partitionKey{topic.Topic, it.Partition}
			if err := kerr.ErrorForCode(it.ErrorCode); kerr.IsRetriable(err) {
				return nil, key.wrap(err)
			} else if err == nil { // a managed service may reject this replica ID
				ends[key] = max(ends[key], it.Offset)
			}
		}
	}
	return ends, nil
}

// requireSameLeaders detects a broker that has lost its controller. It keeps serving its former
// partitions, without the records and the commits that their new leaders have accepted.
func (c *catalog) requireSameLeaders() error {
	leaders := map[partitionKey]int32{} // as reported by the first broker that knows the partition
	for _, broker := range append(c.client.SeedBrokers(), c.client.DiscoveredBrokers()...) {
		metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(background, broker)
		if err != nil {
			return fmt.Errorf("cannot reach all brokers of the source: %w", err)
		}
		for _, topic := range metadata.Topics {
			for _, it := range topic.Partitions {
				key := partitionKey{*topic.Topic, it.Partition}
				if leader, isKnown := leaders[key]; isKnown && leader != it.Leader {
					return key.wrap(fmt.Errorf("the source's brokers disagree about the leader (%d "+
						"or %d). Reconnect the broker that has lost its controller, or set the "+
						"Secret's key host to another broker", leader, it.Leader))
				}
				leaders[key] = it.Leader
			}
		}
	}
	return nil
}

func (i *importer) observe() (now observation, err error) {
	err = retryTransient(func() (err error) {
		if err = i.listSource(); err != nil {
			return err
		}
		if err = i.source.requireSameLeaders(); err != nil {
			return err
		}
		if now.ends, err = i.source.logEnds(); err != nil {
			return err
		}
		var groups kadm.ListedGroups
		if groups, now.commits, err = i.source.readCommits(); err == nil {
			now.active, err = i.source.activeGroups(groups, now.commits)
		}
		return err
	})
	now.time, now.topics = time.Now(), i.source.topics
	return now, err
}

// awaitQuiet fails if the source has changed, and waits until its groups have no members.
func (i *importer) awaitQuiet(before observation) error {
	time.Sleep(time.Until(before.time.Add(quietPeriod)))
	for ; ; time.Sleep(500 * time.Millisecond) {
		now, err := i.observe()
		if err = cmp.Or(err, before.findChange(now)); err != nil || len(now.active) == 0 {
			return err
		}
		names := abbreviate(now.active)
		if time.Since(before.time) > memberTimeout {
			return fmt.Errorf("these groups still have members at the source: %s. Stop their "+
				"consumers, and repeat the cutover", names)
		}
		i.report("waiting for the members of these groups to leave: " + names)
	}
}

func (o observation) findChange(now observation) error {
	if !maps.EqualFunc(o.topics, now.topics, isSameTopic) {
		return errors.New("a topic was created, deleted or extended at the source. Stop all " +
			"applications, and repeat the cutover")
	}
	for key, end := range now.ends {
		if end != o.ends[key] {
			return fmt.Errorf("topic %s is still being written at the source. Stop its producers, "+
				"and repeat the cutover", key.Topic)
		}
	}
	for _, commit := range now.commits {
		index, exists := slices.BinarySearchFunc(o.commits, commit, compareCommits)
		if !exists || o.commits[index] != commit {
			return fmt.Errorf("group %q is still committing offsets at the source. Stop its "+
				"consumers, and repeat the cutover", commit.Group)
		}
	}
	return nil
}

// awaitCheckpoint waits until a crash of all replicas cannot make the padding visible again.
func (i *importer) awaitCheckpoint() {
	saved := i.journal.PaddingDeleted.Add(i.options.CheckpointMillis * time.Millisecond)
	if time.Now().Before(saved) {
		i.report("waiting for the brokers to save the start offsets")
		time.Sleep(time.Until(saved))
	}
}

func (i *importer) compare() error {
	if err := i.sync(); err != nil {
		return err
	}
	if err := retryTransient(i.source.requireSameLeaders); err != nil {
		return err
	}
	_, _, invalid := i.finalConfigs()
	if err := cmp.Or(invalid, i.checkVisibility()); err != nil || !i.options.Live {
		return err
	}
	if err := i.compareRecords(nil); err != nil {
		return err
	}
	i.awaitCheckpoint()
	return i.catchUp()
}

func (i *importer) finalize() error {
	if err := i.begin(); err != nil {
		return err
	}
	final, err := i.observe()
	if err == nil && !i.options.Live { // a write should not be noticed only after a long copy
		err = i.awaitQuiet(final)
	}
	if err != nil {
		return err
	}
	if err := i.checkVisibility(); err != nil {
		return err
	}
	if err := i.copyRemainder(); err != nil {
		return err
	}
	if err := i.awaitQuiet(final); err != nil {
		return err
	}
	for key, end := range final.ends {
		if position := i.journal.position(key); position == nil || position.End.Source != end {
			return fmt.Errorf("topic %s has an open transaction or unreplicated records at the "+
				"source. Wait for the transaction's timeout or abort it with "+
				"kafka-transactions.sh, recover any failed broker, and repeat the cutover", key.Topic)
		}
	}
	result := &cutoverResult{ID: i.options.Cutover, Commits: final.commits}
	var lookups []lookup
	for index, commit := range result.Commits {
		lookups = append(lookups, lookup{commit.partitionKey, &result.Commits[index].Offset})
	}
	result.Configs, _, err = i.finalConfigs()
	if err = cmp.Or(err, i.journal.translate(lookups...), i.journal.save()); err != nil {
		return err
	}
	if err := i.target.replaceGroups(result.Commits); err != nil {
		return err
	}
	i.journal.Cutover = result
	i.output.Message = "the records and the group offsets have been copied"
	return i.journal.save()
}

func (i *importer) copyRemainder() error {
	copied := map[*position]cursor{}
	for _, topic := range i.journal.Topics {
		for _, position := range topic.Partitions {
			if i.options.Live {
				copied[position] = position.End
			}
		}
	}
	if err := i.catchUp(); err != nil {
		return err
	}
	if err := i.compareRecords(copied); err != nil {
		return err
	}
	i.awaitCheckpoint()
	return nil
}

// verifyCutover checks that this cluster still has everything that `finalize` wrote.
func (i *importer) verifyCutover() error {
	lost := func(what string) error {
		return fmt.Errorf("%w: %s. Repeat the cutover", errRefused, what)
	}
	result := i.journal.Cutover
	if result == nil || result.ID != i.options.Cutover || i.journal.Attempt != i.options.ID {
		return lost("the result of this cutover is missing or outdated")
	}
	if err := cmp.Or(retryTransient(i.listTarget), i.checkOwnership()); err != nil {
		return err
	}
	_, ends, err := i.target.bounds()
	if err != nil {
		return err
	}
	for name, topic := range i.journal.Topics {
		for index, position := range topic.Partitions {
			end, exists := ends[partitionKey{name, int32(index)}]
			if !exists || end != position.End.Target {
				return lost("the copy of topic " + name + " has changed")
			}
		}
	}
	if _, commits, err := i.target.readCommits(); err != nil {
		return err
	} else if !slices.Equal(commits, result.Commits) {
		return lost("the imported group offsets have changed")
	}
	return i.applyStarts()
}

// open enables retention and compaction, after which the copy cannot be resumed.
func (i *importer) open() error {
	if !i.journal.IsOpened {
		if err := i.verifyCutover(); err != nil {
			return err
		}
		i.journal.IsOpened = true
		if err := i.journal.save(); err != nil {
			return err
		}
	}
	isRenumbered := func(it *position) bool { return it.End.Source != it.End.Target }
	names := slices.Sorted(maps.Keys(i.journal.Topics))
	for _, name := range names {
		if slices.ContainsFunc(i.journal.Topics[name].Partitions, isRenumbered) {
			i.renumbered = append(i.renumbered, name)
		}
	}
	return inParallel(names, func(name string) error {
		wanted := i.journal.Cutover.Configs[name]
		if err := replaceLoadingConfigs(i.target.admin, name, copyConfigs(), wanted); err != nil {
			return fmt.Errorf("cannot apply the settings of topic %s: %w", name, err)
		}
		return nil
	})
}
