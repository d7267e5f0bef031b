package main

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	// A partition ends with at most this many small extents.
	maxSmallExtents = 6
	// A backup reuses at most this many small files for each broker.
	maxSmallFiles = 16
	// How long a file is reused after Kafka has deleted some of its records.
	maxStaleAge = 7 * 24 * time.Hour
)

// chooseExtents selects the extents of the previous backup that still match the log (ADR 75).
// Dropping an extent is always safe, because its span is then read again.
func (p *planner) chooseExtents() error {
	previous := p.Previous.chains()
	p.kept = map[partitionID]chain{}
	for _, key := range p.partitions() {
		id := p.id(key)
		extents := previous[id].after(p.starts[key])
		limit := p.Previous.Plan.tombstoneMillis(id, p.infos[key.Topic])
		if extents.end() <= p.ends[key] && len(extents.unsafeExtents(limit)) == 0 {
			p.kept[id] = extents
		}
	}
	truncated, err := p.findTruncated(p.kept)
	for key := range truncated {
		delete(p.kept, p.id(key))
	}
	if err = cmp.Or(err, p.keepIf(p.hasSameLastBatch)); err != nil {
		return err
	}
	p.limitFragments()
	return p.keepIf(p.isUncompacted)
}

// keepIf drops the chains that fail a check.
func (p *planner) keepIf(check func(partitionKey, chain) (bool, error)) error {
	var mutex sync.Mutex
	chains := maps.Clone(p.kept)
	return inParallel(p.partitions(), func(key partitionKey) error {
		id := p.id(key)
		if len(chains[id]) == 0 {
			return nil
		}
		isValid, err := check(key, chains[id])
		if _, isPurged := err.(purgedError); isPurged || err == errDiverged || err == errTopicGone {
			isValid, err = false, nil
		}
		mutex.Lock()
		defer mutex.Unlock()
		if !isValid {
			delete(p.kept, id)
		}
		return key.wrap(err)
	})
}

// read writes a space before the plan, which restarts the verb's timeout.
func (p *planner) read(key partitionKey, from, to int64) (page, error) {
	defer p.output.WriteString(" ")
	return p.log(key).read(from, to, noEpoch)
}

// hasSameLastBatch detects volumes that were rolled back, after which leader epochs repeat.
func (p *planner) hasSameLastBatch(key partitionKey, extents chain) (bool, error) {
	for _, it := range slices.Backward(extents) {
		if it.Last != nil {
			found, err := p.read(key, it.Last.Offset, it.Last.Offset+1)
			return found.last != nil && *found.last == *it.Last, err
		}
	}
	return false, nil
}

// isUncompacted reports whether the log cleaner has left the partition as it was. Otherwise the
// chain has superseded records, and the missing spans may have lost the tombstones for them.
func (p *planner) isUncompacted(key partitionKey, extents chain) (bool, error) {
	start, unexplained := p.starts[key], p.sizes[key]
	for _, it := range extents {
		if it.From >= start {
			unexplained -= it.LogBytes
		}
	}
	holes := extents.holes(start, p.ends[key])
	if len(holes) > 0 && slices.ContainsFunc(extents, func(it extent) bool {
		return it.HasGaps && it.From > holes[0][0] // `commit` would recheck this chain
	}) {
		return false, nil
	}
	wasCompacted := p.Previous.Plan.Topics[p.id(key).TopicID].IsCompacted
	if !wasCompacted && !p.infos[key.Topic].IsCompacted {
		holes = nil // `commit` handles the gaps of a topic that was compacted only for a while
	}
	for _, hole := range holes {
		for next := hole[0]; next < hole[1] && unexplained >= 0; {
			found, err := p.read(key, next, hole[1])
			if err != nil || found.hasGaps {
				return false, err
			}
			next, unexplained = found.next, unexplained-found.logBytes
		}
	}
	return unexplained >= 0, nil
}

// findTruncated returns the partitions whose log no longer has the last batch of some extent.
func (c *catalog) findTruncated(chains map[partitionID]chain) (map[partitionKey]bool, error) {
	// Each request can ask for one epoch of each partition.
	var rounds []map[partitionKey]batchMark
	for _, key := range c.partitions() {
		round, epoch := -1, int32(noEpoch)
		for _, it := range chains[c.id(key)] {
			if it.Last == nil {
				continue
			} else if round < 0 || it.Last.Epoch != epoch {
				round, epoch = round+1, it.Last.Epoch
			}
			if round == len(rounds) {
				rounds = append(rounds, map[partitionKey]batchMark{})
			}
			rounds[round][key] = *it.Last
		}
	}
	truncated := map[partitionKey]bool{}
	for _, marks := range rounds {
		if err := retry(func() error { return c.compareEpochs(marks, truncated) }); err != nil {
			return nil, err
		}
	}
	return truncated, nil
}

func (c *catalog) compareEpochs(
	marks map[partitionKey]batchMark, truncated map[partitionKey]bool,
) error {
	var request kadm.OffsetForLeaderEpochRequest
	for key, mark := range marks {
		request.Add(key.Topic, key.Partition, mark.Epoch)
	}
	epochs, failure := c.admin.OffsetForLeaderEpoch(background, request)
	current := sync.OnceValues(c.listTopics)
	for key, mark := range marks {
		found, isListed := epochs[key.Topic][key.Partition]
		isKnown := isListed && found.Err == nil
		if isKnown && found.LeaderEpoch == mark.Epoch && found.EndOffset > mark.Offset {
			continue
		} else if now, err := current(); err != nil {
			return err
		} else if now[key.Topic].ID != c.topics[key.Topic].ID {
			continue // the topic has been deleted since it was listed
		} else if !isKnown {
			return key.wrap(errors.Join(cmp.Or(found.Err, error(kerr.LeaderNotAvailable)), failure))
		}
		truncated[key] = true
	}
	return nil
}

// limitFragments bounds the numbers of small extents and small files, and the unused data.
func (p *planner) limitFragments() {
	for _, key := range p.partitions() {
		id := p.id(key)
		p.kept[id] = p.kept[id].withoutSmallEnd(p.ends[key])
	}
	used := map[string]int64{}
	for _, extents := range p.kept {
		for _, it := range extents {
			used[it.File] += max(1, it.Bytes)
		}
	}
	var small []string
	for _, file := range p.Previous.Files {
		since := p.Previous.Plan.Reused[file.Name].StaleSince
		isExpired := since > 0 && p.now.Sub(time.UnixMilli(since)) > maxStaleAge
		if isExpired || used[file.Name] < file.Bytes/2 {
			delete(used, file.Name)
		} else if used[file.Name] > 0 && used[file.Name] < smallBytes {
			small = append(small, file.Name)
		}
	}
	if limit := maxSmallFiles * len(p.brokerMembers()); len(small) > limit {
		slices.SortFunc(small, func(a, b string) int {
			return cmp.Or(cmp.Compare(used[a], used[b]), strings.Compare(a, b))
		})
		for _, name := range small[:len(small)-limit/2] {
			delete(used, name)
		}
	}
	for id, extents := range p.kept {
		p.kept[id] = slices.DeleteFunc(extents, func(it extent) bool { return used[it.File] == 0 })
	}
}

// withoutSmallEnd drops the last extents if the new records would add one small extent too many.
// It stops at an extent that is longer than all later ones, so a record is read again only rarely.
func (c chain) withoutSmallEnd(end int64) chain {
	first := len(c)
	for first > 0 && max(c[first-1].Bytes, c[first-1].LogBytes) < smallBytes {
		first--
	}
	if end == c.end() || len(c)-first < maxSmallExtents {
		return c
	}
	count := first + maxSmallExtents - 1
	for count > first && c[count-1].To-c[count-1].From <= end-c[count-1].To {
		count--
	}
	return c[:count]
}

func (p *planner) reusedFiles() map[string]reusedFile {
	used, hasDeleted := map[string]map[int]bool{}, map[string]bool{}
	for _, key := range p.partitions() {
		for _, it := range p.kept[p.id(key)] {
			if used[it.File] == nil {
				used[it.File] = map[int]bool{}
			}
			used[it.File][it.number] = true
			hasDeleted[it.File] = hasDeleted[it.File] || it.From < p.starts[key]
		}
	}
	files := map[string]reusedFile{}
	for _, file := range p.Previous.Files {
		if used[file.Name] == nil {
			continue
		}
		reused, unusedBytes := reusedFile{Bytes: file.Bytes}, file.Bytes
		for number, it := range file.Attributes.Extents {
			if used[file.Name][number] {
				unusedBytes -= it.Bytes
			} else {
				reused.Unused = append(reused.Unused, number)
			}
		}
		if hasDeleted[file.Name] || unusedBytes > 0 {
			since := p.Previous.Plan.Reused[file.Name].StaleSince
			reused.StaleSince = cmp.Or(since, p.now.UnixMilli())
		}
		files[file.Name] = reused
	}
	return files
}
