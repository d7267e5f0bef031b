package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Compaction first removes the records of a deleted key, and its tombstone delete.retention.ms
// later. A slow backup could copy such a record but miss the tombstone. This file detects that
// risk, and finds the copied records that are no longer in the log (ADR 75).

const (
	maxRechecks = 5
	// An administrator can lower delete.retention.ms for a while, so a value is trusted this long.
	maxFreshAge       = time.Minute
	minFollowInterval = time.Second
)

var errTombstonesExpire = errors.New("compaction removes tombstones before the backup can read " +
	"them, or the leader keeps changing, so a restore could bring back deleted keys. Raise the " +
	"topic's delete.retention.ms or min.compaction.lag.ms to at least 60000, and retry when the " +
	"brokers are stable")

// unsafeExtents returns the extents that can lack the tombstone for a copied record. A gap is
// harmless if all earlier records were read within delete.retention.ms, and from the same replica,
// because each replica is compacted on its own. Between two backups, the setting is unknown.
func (c chain) unsafeExtents(tombstoneMillis int64) (unsafe chain) {
	for index, later := range c {
		tombstoneMillis = min(tombstoneMillis, later.TombstoneMillis)
		if !later.HasGaps || later.isFresh || later.isRechecked {
			continue
		}
		if slices.ContainsFunc(c[:index+1], func(earlier extent) bool {
			isLate := earlier.set != later.set || later.Ended-earlier.Began > tombstoneMillis
			isSameReplica := earlier.LeaderEpoch == later.LeaderEpoch && later.LeaderEpoch != noEpoch
			return earlier.Bytes > 0 && (isLate || !isSameReplica)
		}) {
			unsafe = append(unsafe, later)
		}
	}
	return unsafe
}

// readTombstoneMillis returns the current delete.retention.ms of the topics that it can describe.
func (c *catalog) readTombstoneMillis(names ...string) map[string]int64 {
	values := map[string]int64{}
	for chunk := range slices.Chunk(names, 100) { // limits the size of a response
		described, _ := c.admin.DescribeTopicConfigs(background, chunk...)
		for _, topic := range described {
			values[topic.Name] = newTopicInfo(c.topics[topic.Name], topic.Configs).TombstoneMillis
		}
	}
	return values
}

// isFresh reports whether all tombstones that are newer than a partition's last complete pass
// still exist. Kafka compacts only below the last stable offset.
func (b *backup) isFresh(key partitionKey) bool {
	age := time.Since(b.caughtUp[b.id(key)])
	return age < maxFreshAge && age.Milliseconds() < b.readTombstoneMillis(key.Topic)[key.Topic]
}

// catchUpWithTombstones ends when no chain can bring back a deleted key.
func (b *backup) catchUpWithTombstones() error {
	for round := 0; ; round++ {
		if err := b.catchUp(); err != nil {
			return err
		}
		isSafe := true
		for _, key := range b.partitions() {
			id, source := b.id(key), b.log(key)
			unsafe := b.chains[id].unsafeExtents(b.plan.tombstoneMillis(id, b.infos[key.Topic]))
			if len(unsafe) == 0 {
				continue
			} else if isSafe = false; round == maxRechecks {
				return key.wrap(errTombstonesExpire)
			}
			// Another replica can still have a record whose tombstone the backup has missed.
			isOtherReplica := func(it extent) bool { return it.LeaderEpoch != source.leaderEpoch }
			if slices.ContainsFunc(unsafe, isOtherReplica) {
				b.discard(key)
			} else if err := b.recheck(source); err != nil {
				return fmt.Errorf("cannot check for deleted keys in %w", key.wrap(err))
			}
		}
		if isSafe {
			return nil
		}
	}
}

// recheck reads a chain's offsets again, and stores those that are gone. A record whose tombstone
// was missed is among them. Each of the others has a successor that precedes the backup's cut.
func (b *backup) recheck(source *partitionLog) error {
	id, epoch := b.id(source.partitionKey), source.leaderEpoch
	b.followed[source.partitionKey], b.nextFollow = true, time.Now()
	results := map[span]*piece{}
	for _, it := range slices.Clone(b.chains[id]) { // `follow` changes the chain
		removed, err := b.findRemoved(source, it.span)
		if errors.Is(err, errTopicGone) {
			return nil
		} else if err != nil {
			return err
		}
		b.output.begin(it.span)
		// Flushing restarts the verb's timeout.
		if err := errors.Join(b.output.write(removed.encoded), b.output.file.Flush()); err != nil {
			return err
		}
		results[it.span] = new(b.output.current.piece)
	}
	for index := range b.chains[id] {
		if it := &b.chains[id][index]; results[it.span] != nil {
			it.Removed = results[it.span]
			it.isRechecked = it.LeaderEpoch == epoch && source.leaderEpoch == epoch
		}
	}
	return nil
}

func (b *backup) findRemoved(source *partitionLog, copied span) (removed offsetRanges, err error) {
	unseen := copied.From
	for next := copied.From; next < copied.To; {
		found, err := source.read(next, copied.To, noEpoch)
		if start, isPurged := err.(purgedError); isPurged {
			found.next = int64(start)
		} else if err != nil {
			return removed, err
		}
		for _, record := range found.records {
			if record.Offset > unseen {
				removed.add(unseen, record.Offset)
			}
			unseen = record.Offset + 1
		}
		next = found.next
		if err := b.follow(); err != nil {
			return removed, err
		}
	}
	removed.add(unseen, copied.To) // even if it is empty, so that there is output
	return removed, nil
}

func (b *backup) isFollowDue() bool {
	return len(b.followed) > 0 && !b.isFollowing && time.Now().After(b.nextFollow)
}

// follow copies the new records of rechecked partitions before their tombstones can expire.
// Otherwise a recheck that is longer than delete.retention.ms would always need another one.
func (b *backup) follow() error {
	if !b.isFollowDue() {
		return nil
	}
	b.isFollowing = true
	began, interval := time.Now(), maxFreshAge
	var names []string
	for key := range b.followed {
		names = append(names, key.Topic)
		millis := min(b.infos[key.Topic].TombstoneMillis, maxFreshAge.Milliseconds())
		interval = min(interval, time.Duration(millis)*time.Millisecond/4)
	}
	slices.Sort(names)
	// The next pass handles the partitions that are unavailable or deleted.
	ends, _ := b.admin.ListCommittedOffsets(background, slices.Compact(names)...)
	for key := range b.followed {
		end, isListed := ends.Lookup(key.Topic, key.Partition)
		if isListed && end.Err == nil && end.Offset >= 0 && b.topics.Has(key.Topic) {
			if err := b.extend(key, 0, end.Offset, began); err != nil {
				return err
			}
		}
	}
	b.isFollowing, b.nextFollow = false, time.Now().Add(max(interval, minFollowInterval))
	return nil
}

// offsetRanges are ascending ranges. Each is encoded as its distance from the previous one and its
// length. A value is used either to add ranges or to look up offsets.
type offsetRanges struct {
	encoded  []byte
	from, to int64
}

func (r *offsetRanges) add(from, to int64) {
	r.encoded = binary.AppendUvarint(r.encoded, uint64(from-r.to))
	r.encoded = binary.AppendUvarint(r.encoded, uint64(to-from))
	r.to = to
}

// contains must be called with ascending offsets.
func (r *offsetRanges) contains(offset int64) bool {
	for r.to <= offset && len(r.encoded) > 0 {
		r.from = r.to + r.next()
		r.to = r.from + r.next()
	}
	return r.from <= offset && offset < r.to
}

func (r *offsetRanges) next() int64 {
	value, length := binary.Uvarint(r.encoded)
	if length <= 0 {
		length = len(r.encoded)
	}
	r.encoded = r.encoded[length:]
	return int64(value)
}
