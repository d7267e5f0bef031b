package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// The backup is cut after a pass that takes less than this, or after maxPasses.
	shortPass = 5 * time.Second
	maxPasses = 5
	maxCuts   = 5
	// The limit instead of maxCuts while Kafka removes records right after each cut.
	maxPurgedCuts = 30
	// Since KIP-915, Kafka extends offset commits with tagged fields instead of new versions.
	maxCommitVersion = 4
)

// A backup is the coordinator's part `commit`. It copies the records that are newer than the set's
// files in passes until it has caught up. It then chooses a cut, and spools the few remaining
// records before compaction or deletion can remove them.
type backup struct {
	catalog
	output *extentWriter
	plan   *plan

	infos  map[string]topicInfo
	chains map[partitionID]chain
	// The highest start offsets that were observed. Kafka's can go back after a leader change.
	starts map[partitionID]int64
	// A time at which each partition's last stable offset was not beyond the end of its chain.
	caughtUp map[partitionID]time.Time
	// The partitions that have been rechecked, and when their new records must be copied next.
	followed    map[partitionKey]bool
	nextFollow  time.Time
	isFollowing bool
	// All committed records below these offsets are in the backup.
	copied  offsets
	commits map[groupPartition]groupOffset
	// Share groups do not keep their offsets in offsetsTopic.
	shareOffsets []groupOffset
}

func (s *setCall) commit() (map[string]any, error) {
	if s.options.Brokers[s.Members[0]] != s.options.Self {
		return nil, nil
	} else if err := s.requireAllFiles(); err != nil {
		return nil, err
	}
	b := &backup{
		catalog: s.catalog, output: newExtentWriter(s.output), plan: s.Plan, chains: s.chains(),
		starts: map[partitionID]int64{}, copied: offsets{}, commits: map[groupPartition]groupOffset{},
		caughtUp: map[partitionID]time.Time{}, followed: map[partitionKey]bool{},
	}
	b.output.set = s.options.Set
	var rest *tail
	for attempt := 1; rest == nil; attempt++ {
		if err := b.catchUpWithTombstones(); err != nil {
			return nil, err
		}
		err := retry(b.readShareOffsets)
		if err != nil {
			return nil, err
		}
		if rest, err = b.prepareCut(); err != nil && attempt >= attemptLimit(err) {
			return nil, err
		}
	}
	if err := b.requireNoTruncation(); err != nil {
		return nil, err
	}
	contents, err := b.writeTails(rest)
	if err != nil {
		return nil, err
	}
	encoded, err := contents.encode()
	b.output.file.Write(encoded) // Flush reports errors
	return map[string]any{
		"Topics": len(contents.Topics), "IsSimultaneous": rest.end.isSimultaneous,
		"Space": contents.estimateSpace(s.options.MaxPadding),
	}, errors.Join(err, b.output.file.Flush())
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
		var starts, stable offsets
		err := retry(func() (err error) {
			if b.topics, err = b.listTopics(); err != nil {
				return err
			} else if b.infos, err = b.describeTopics(); err == nil {
				starts, stable, err = b.readBounds()
			}
			return err
		})
		if err != nil {
			return err
		}
		for _, key := range b.partitions() {
			if key.Topic == offsetsTopic {
				err = b.read(key, b.copied[key], stable[key], false, func(record *kgo.Record) error {
					return cmp.Or(b.applyCommit(record), b.follow())
				})
				b.copied[key] = max(b.copied[key], stable[key])
			} else {
				err = b.extend(key, starts[key], stable[key], began)
			}
			if err != nil {
				return err
			}
		}
		if time.Since(began) < shortPass {
			break
		}
	}
	return nil
}

// extend makes a partition's chain reach the last stable offset, which was read after the given
// time. It replaces a chain that is not valid.
func (b *backup) extend(key partitionKey, start, end int64, observed time.Time) error {
	id, source := b.id(key), b.log(key)
	b.starts[id] = max(start, b.starts[id])
	if b.chains[id] = b.chains[id].after(b.starts[id]); len(b.chains[id].holes(b.starts[id], 0)) > 0 {
		b.discard(key)
	}
	shouldStop := func() bool {
		return b.output.current.LogBytes >= fileBytes || b.isFollowDue()
	}
	for b.copiedUntil(key) < end {
		from := b.copiedUntil(key)
		added, err := b.output.copy(source, span{id, from, end}, shouldStop)
		if err != nil {
			return err
		} else if added.To == from { // the topic has been deleted
			break
		} else if added.From > from { // records were deleted meanwhile
			b.starts[id] = added.From
		}
		added.isFresh = added.HasGaps && b.isFresh(key)
		b.chains[id] = append(b.chains[id], added).after(b.starts[id])
		if err := b.follow(); err != nil {
			return err
		}
	}
	b.copied[key] = b.copiedUntil(key)
	if b.copied[key] >= end && observed.After(b.caughtUp[id]) {
		b.caughtUp[id] = observed
	}
	return nil
}

func (b *backup) copiedUntil(key partitionKey) int64 {
	id := b.id(key)
	return max(b.starts[id], b.chains[id].end())
}

// discard makes the next pass copy a partition from its start.
func (b *backup) discard(key partitionKey) {
	delete(b.chains, b.id(key))
	delete(b.caughtUp, b.id(key))
	delete(b.followed, key)
}

func (b *backup) requireNoTruncation() error {
	truncated, err := b.findTruncated(b.chains)
	for key := range truncated {
		return fmt.Errorf("%w, because a new leader lacks them. Retry the backup",
			key.wrap(errDiverged))
	}
	return err
}

// prepareCut writes nothing to the backup, so it can be repeated.
func (b *backup) prepareCut() (*tail, error) {
	var end *cut
	err := retry(func() (err error) {
		end, err = b.findCut()
		now, unknown := b.listTopics()
		if unknown == nil && !maps.EqualFunc(now, b.topics, isSameTopic) {
			return permanent{errors.New("topics were created, changed or deleted during every " +
				"attempt to finish the backup. Retry when topics change less often")}
		}
		return cmp.Or(err, unknown)
	})
	if err != nil {
		return nil, err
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

// writeTails completes each partition up to the cut, and returns the index.
func (b *backup) writeTails(rest *tail) (*index, error) {
	contents := &index{}
	for _, key := range b.partitions() {
		if key.Topic == offsetsTopic {
			if err := rest.copy(key, b.applyCommit); err != nil {
				return nil, err
			}
			continue
		}
		id, topic := b.id(key), b.infos[key.Topic]
		start, end := max(b.starts[id], rest.end.baseline.starts[key]), rest.end.last[key]
		b.output.begin(span{id, max(start, b.copied[key]), end})
		if err := rest.copy(key, b.output.add); err != nil {
			return nil, err
		}
		last := b.output.current
		last.LogBytes = last.Bytes
		info := append(b.chains[id], last).describe(key, start, end)
		if !topic.needsPadding() {
			info.PadTo = 0
		}
		if contents.Partitions = append(contents.Partitions, info); key.Partition == 0 {
			topic.Factor = cmp.Or(b.plan.Topics[id.TopicID].Factor, topic.Factor)
			contents.Topics = append(contents.Topics, topic)
		}
	}
	commits := slices.SortedFunc(maps.Values(b.commits), compareCommits)
	for _, commit := range append(commits, b.shareOffsets...) {
		if int(commit.Partition) < b.infos[commit.Topic].Partitions {
			contents.Commits = append(contents.Commits, commit)
		}
	}
	return contents, nil
}

// read visits the records from offset to end, except those that have been deleted. It follows the
// partition's leader.
func (b *backup) read(key partitionKey, offset, end int64, uncommitted bool, visit visitor) error {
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
			} else if now, unknown := b.listTopics(); unknown == nil && now[key.Topic].ID != topic.ID {
				return permanent{errTopicGone}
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
