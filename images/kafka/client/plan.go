package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

const (
	// Smaller spans share a file, and are merged by later backups.
	smallBytes = 16 << 20
	// The sizes of files in Kafka's log. A file is larger if the log is compressed.
	fileBytes, sharedFileBytes = 256 << 20, 64 << 20
	// The extents of a file must fit in the verb's result.
	maxFileSpans = 2000
)

// A plan is the output of the part `begin`. Its files end at the last stable offsets of that time.
type plan struct {
	Format      int
	Coordinator string
	Cluster     clusterInfo
	// By topic ID.
	Topics map[string]topicPolicy
	// The files of the previous backup that this one keeps, by name.
	Reused map[string]reusedFile
	Files  []plannedFile
}

type reusedFile struct {
	Bytes int64
	// The numbers of the extents that this backup does not use, in order.
	Unused []int `json:",omitempty"`
	// When the file first had records that a restore omits, in Unix milliseconds.
	StaleSince int64 `json:",omitempty"`
}

type plannedFile struct {
	Name, Member string
	Bytes        int64
	Spans        []topicSpan
}

type topicSpan struct {
	Topic string
	span
}

// tombstoneMillis returns the lower of a topic's planned and its current delete.retention.ms.
func (p *plan) tombstoneMillis(id partitionID, now topicInfo) int64 {
	if planned, isPlanned := p.Topics[id.TopicID]; isPlanned {
		return min(planned.TombstoneMillis, now.TombstoneMillis)
	}
	return now.TombstoneMillis
}

// A planner is the state of the cluster at the beginning of a backup.
type planner struct {
	*setCall
	infos        map[string]topicInfo
	starts, ends offsets
	sizes        map[partitionKey]int64
	now          time.Time
	// The extents to reuse.
	kept map[partitionID]chain
}

func (s *setCall) writePlan() (map[string]any, error) {
	p := &planner{setCall: s, now: time.Now()}
	if err := retry(p.observe); err != nil {
		return nil, err
	}
	result := plan{
		Format: formatVersion, Coordinator: s.Members[0], Cluster: s.options.Cluster,
		Topics: map[string]topicPolicy{},
	}
	for name, topic := range p.infos {
		topic.Factor = cmp.Or(s.options.Factors[name], topic.Factor)
		result.Topics[topicID(s.topics[name])] = topic.topicPolicy
	}
	if s.Previous != nil && s.Previous.Plan != nil && s.Previous.Plan.Format == formatVersion {
		if err := p.chooseExtents(); err != nil {
			return nil, err
		}
		result.Reused = p.reusedFiles()
	}
	result.Files = p.newFiles()
	return nil, json.NewEncoder(s.output).Encode(result)
}

func (p *planner) observe() (err error) {
	if p.topics, err = p.listTopics(); err != nil {
		return err
	}
	delete(p.topics, offsetsTopic) // `commit` reads it, and keeps only the newest offsets
	if p.infos, err = p.describeTopics(); err != nil {
		return err
	}
	// The larger of two sizes covers both offsets, although retention can shrink a log in between.
	p.sizes = map[partitionKey]int64{}
	p.measureLogs(p.sizes)
	if p.starts, p.ends, err = p.readBounds(); err != nil {
		return err
	}
	p.measureLogs(p.sizes)
	for _, key := range p.partitions() {
		if _, isMeasured := p.sizes[key]; !isMeasured {
			return fmt.Errorf("no broker reports the size of partition %d of topic %s",
				key.Partition, key.Topic)
		}
	}
	return nil
}

// newFiles divides the missing spans into files. The leader of a partition provides them if it
// takes part in the backup.
func (p *planner) newFiles() (files []plannedFile) {
	members, byNode := p.brokerMembers(), map[int32]string{}
	for _, member := range members {
		byNode[p.options.Brokers[member]] = member
	}
	shared := map[string]int{} // each member's file for small spans, as an index of files
	for number, key := range p.partitions() {
		leader := p.topics[key.Topic].Partitions[key.Partition].Leader
		member := cmp.Or(byNode[leader], members[number%len(members)])
		for _, file := range p.split(key) {
			at, isOpen := shared[member]
			isOpen = isOpen && files[at].Bytes < sharedFileBytes && len(files[at].Spans) < maxFileSpans
			if file.Member = member; file.Bytes < smallBytes && isOpen {
				files[at].Spans = append(files[at].Spans, file.Spans...)
				files[at].Bytes += file.Bytes
				continue
			} else if file.Bytes < smallBytes {
				shared[member] = len(files)
			}
			files = append(files, file)
		}
	}
	p.nameFiles(files)
	return files
}

// split returns the missing spans of a partition, each as a file of at most about fileBytes.
func (p *planner) split(key partitionKey) (files []plannedFile) {
	id, start, end := p.id(key), p.starts[key], p.ends[key]
	offsetBytes := float64(p.sizes[key]) / float64(max(1, end-start))
	for _, hole := range p.kept[id].holes(start, end) {
		length := hole[1] - hole[0]
		count := int64(offsetBytes*float64(length))/fileBytes + 1
		for from, step := hole[0], (length+count-1)/count; from < hole[1]; from += step {
			part := span{id, from, min(from+step, hole[1])}
			bytes := int64(offsetBytes * float64(part.To-part.From))
			files = append(files, plannedFile{Bytes: bytes, Spans: []topicSpan{{key.Topic, part}}})
		}
	}
	return files
}

// nameFiles names each file after its first span. Files are read in name order, so the prefix
// alternates between the members. The suffix distinguishes a span that is read again.
func (p *planner) nameFiles(files []plannedFile) {
	counts := map[string]int{}
	for index, file := range files {
		first := file.Spans[0]
		files[index].Name = fmt.Sprintf("%06d.%s.%d.%d-%d.%s", counts[file.Member], first.TopicID,
			first.Partition, first.From, first.To, p.options.Set)
		counts[file.Member]++
	}
	slices.SortFunc(files, func(a, b plannedFile) int { return cmp.Compare(a.Name, b.Name) })
}
