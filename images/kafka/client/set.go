package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"time"
)

// A setCall is one call of `backup` or `restore` for a backup set (SPEC.md §5.6).
type setCall struct {
	setRequest
	catalog
	input   *bufio.Reader
	output  *os.File
	options setOptions
}

// A setRequest is the line on standard input. Each part has some of these fields.
type setRequest struct {
	Members  []string
	Previous *storedSet
	storedSet
	Attributes attributes
}

type setOptions struct {
	Part, Set string
	// This broker's node ID, and those of all brokers by member name.
	Self       int32
	Brokers    map[string]int32
	MaxPadding paddingBudget

	// For a backup: the replication factors that topics should have, by name.
	Factors map[string]int
	Cluster clusterInfo

	// For a restore: the number of registered brokers, and those that take part.
	BrokerCount int
	Loaders     []int32
	// The sum of the digests that the loaders have reported.
	LoadedDigest int64
	KeepExpired  bool
	// The time within which brokers save the start offsets of their partitions.
	CheckpointMillis time.Duration
	// This cluster's spec.config, and the retention settings that topics inherit from it.
	Settings, Retention map[string]string
}

type storedSet struct {
	Plan  *plan
	Files []storedFile
}

type storedFile struct {
	Name       string
	Bytes      int64
	Attributes struct {
		Set     string
		Extents []extent
	}
}

// attributes are what a `file` call needs. Its output adds the extents.
type attributes struct {
	Set   string
	Spans []topicSpan
}

type setPart func() (map[string]any, error)

func readSetCall() (*setCall, error) {
	yieldMemory()
	client, err := newLocalClient()
	if err != nil {
		return nil, err
	}
	call := &setCall{catalog: newCatalog(client), output: os.Stdout}
	call.input, call.leaderTimeout = bufio.NewReaderSize(os.Stdin, 1<<16), retryTimeout
	call.checksLeaderEpoch = true
	line, err := call.input.ReadBytes('\n')
	if err != nil {
		return nil, fmt.Errorf("cannot read the request: %w", err)
	}
	debug.SetMemoryLimit(baseMemoryBytes + 4*int64(len(line)))
	if err := json.Unmarshal(line, &call.setRequest); err != nil {
		return nil, fmt.Errorf("%w: %w", errUnknownFormat, err)
	}
	return call, readOptions(&call.options)
}

func (s *setCall) run(parts map[string]setPart) error {
	result, err := parts[s.options.Part]()
	if err != nil {
		return err
	}
	return writeResult(result)
}

func runBackupPart() error {
	s, err := readSetCall()
	if err != nil {
		return err
	}
	return s.run(map[string]setPart{
		"begin": s.writePlan, "list": s.listFiles, "file": s.writeFile, "commit": s.commit,
	})
}

// brokerMembers returns the participants without the dedicated controllers.
func (s *setCall) brokerMembers() []string {
	return slices.DeleteFunc(slices.Clone(s.Members), func(member string) bool {
		return s.options.Brokers[member] == 0
	})
}

func (s *setCall) listFiles() (map[string]any, error) {
	listed := []map[string]any{}
	if s.options.Brokers[s.Plan.Coordinator] == s.options.Self {
		for name, file := range s.Plan.Reused {
			listed = append(listed, map[string]any{"name": name, "reuse": true, "bytes": file.Bytes})
		}
	}
	for _, file := range s.Plan.Files {
		if s.options.Brokers[file.Member] == s.options.Self {
			listed = append(listed, map[string]any{
				"name": file.Name, "bytes": file.Bytes,
				"attributes": attributes{s.options.Set, file.Spans},
			})
		}
	}
	return nil, json.NewEncoder(s.output).Encode(listed)
}

func (s *setCall) writeFile() (map[string]any, error) {
	var names []string
	for _, it := range s.Attributes.Spans {
		names = append(names, it.Topic)
	}
	topics := slices.Compact(slices.Clone(names))
	metadata, _ := s.admin.Metadata(background, topics...) // only to find the leaders
	s.topics = metadata.Topics
	output, extents := newExtentWriter(s.output), []extent{}
	for _, it := range s.Attributes.Spans {
		source := s.log(partitionKey{it.Topic, it.Partition})
		source.id = it.kafkaID() // the name can belong to another topic by now
		copied, err := output.copy(source, it.span, func() bool { return false })
		if err != nil {
			return nil, err
		}
		extents = append(extents, copied)
	}
	retentions := s.readTombstoneMillis(topics...)
	for index, name := range names {
		extents[index].TombstoneMillis = retentions[name]
	}
	return map[string]any{"Extents": extents}, output.file.Flush()
}

func (s *storedSet) requireAllFiles() error {
	missing := map[string]bool{}
	for name := range s.Plan.Reused {
		missing[name] = true
	}
	for _, file := range s.Plan.Files {
		missing[file.Name] = true
	}
	for _, file := range s.Files {
		if extents := file.Attributes.Extents; len(extents) > 0 {
			if last := extents[len(extents)-1]; last.Position+last.Bytes == file.Bytes {
				delete(missing, file.Name)
			}
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("these files of the backup are missing or incomplete: %s",
			abbreviate(slices.Sorted(maps.Keys(missing))))
	}
	return nil
}

// chains returns the extents that the set uses.
func (s *storedSet) chains() map[partitionID]chain {
	chains := map[partitionID]chain{}
	for _, file := range s.Files {
		for number, it := range file.Attributes.Extents {
			_, isUnused := slices.BinarySearch(s.Plan.Reused[file.Name].Unused, number)
			if it.From < it.To && !isUnused {
				it.File, it.number, it.set = file.Name, number, file.Attributes.Set
				chains[it.partitionID] = append(chains[it.partitionID], it)
			}
		}
	}
	for _, extents := range chains {
		slices.SortFunc(extents, func(a, b extent) int { return cmp.Compare(a.From, b.From) })
	}
	return chains
}
