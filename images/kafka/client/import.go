package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

var errRefused = errors.New("the import cannot continue")

// An importer runs one step of the verb `import` (SPEC.md §5.14). It only reads from the source.
type importer struct {
	options struct {
		sourceOptions
		Step, ID, Cutover, ProgressFile string
		Live                            bool
		MaxPadding                      paddingBudget
		// The time within which brokers save the start offsets of their partitions.
		CheckpointMillis time.Duration
	}
	output struct {
		Message    string   `json:"message,omitempty"`
		Blockers   []string `json:"blockers,omitempty"`
		Warnings   []string `json:"warnings,omitempty"`
		Copied     bool     `json:"copied"`
		DoneBytes  int64    `json:"doneBytes"`
		TotalBytes int64    `json:"totalBytes"`
		Lag        *int64   `json:"lag,omitempty"`
	}
	source, target catalog
	sourceCluster  string
	journal        journal
	// The settings and sizes at the source.
	configs map[string]map[string]kadm.Config
	sizes   map[partitionKey]int64
	// Topic names.
	unselected, renumbered []string
	// Protects output and journal during the comparison.
	mutex sync.Mutex
}

func runImportStep() error {
	yieldMemory()
	client, err := newLocalClient()
	if err != nil {
		return err
	}
	i := &importer{target: newCatalog(client)}
	if err := readOptions(&i.options); err != nil {
		return err
	}
	if err := retryTransient(func() error { return i.journal.load(client) }); err != nil {
		return err
	}
	step := map[string]func() error{
		"check": i.check, "sync": i.sync, "compare": i.compare,
		"finalize": i.finalize, "open": i.open,
	}[i.options.Step]
	if step == nil {
		return fmt.Errorf("this image does not support the import step %q", i.options.Step)
	} else if i.journal.IsOpened && i.options.Step != "open" {
		return fmt.Errorf("%w: this Database has been opened. Import into a new one", errRefused)
	} else if err := step(); err != nil {
		return i.discardIfInvalid(err)
	}
	return writeResult(map[string]any{"Output": i.output, "Renumbered": i.renumbered})
}

func (i *importer) connect() error {
	client, cluster, err := i.options.connect()
	i.source, i.sourceCluster = newCatalog(client), cluster
	return err
}

// begin connects to the source, and invalidates an earlier attempt or cutover.
func (i *importer) begin() error {
	if err := i.connect(); err != nil {
		return err
	}
	j := &i.journal
	if j.log == nil {
		if err := retryTransient(func() error { return j.create(&i.target) }); err != nil {
			return err
		}
		// Kafka creates the offsets topic on first use, which would delay the cutover.
		i.target.admin.FindGroupCoordinators(background, journalTopic)
	}
	if j.Topics == nil {
		j.Topics = map[string]*importedTopic{}
	}
	switch {
	case j.IsOpened:
		return errRefused
	case j.Attempt != i.options.ID:
		for _, topic := range j.Topics {
			topic.IsDiscarded = true
		}
	case j.SourceCluster != i.sourceCluster:
		return fmt.Errorf("%w: the source's cluster ID has changed. Check its address, or retry "+
			"the import to copy the new cluster", errRefused)
	case j.Cutover == nil:
		return nil
	}
	j.Attempt, j.SourceCluster, j.Cutover = i.options.ID, i.sourceCluster, nil
	return j.save()
}

func (i *importer) sync() error {
	if err := i.begin(); err != nil {
		return err
	}
	work, message := i.catchUp, "replicating new records"
	if !i.options.Live {
		work, message = i.reconcileTopics, "the records will be copied in the cutover"
	}
	err := work()
	i.output.Copied, i.output.Message = true, message
	return err
}

// measureSource runs once per call, because the agent derives the rate from a constant total.
func (i *importer) measureSource() {
	if i.sizes == nil {
		i.sizes = map[partitionKey]int64{}
		i.source.measureLogs(i.sizes)
		for key, size := range i.sizes {
			if i.source.topics.Has(key.Topic) {
				i.output.TotalBytes += size
			} else {
				delete(i.sizes, key)
			}
		}
	}
}

func (i *importer) reportCopy(starts, ends offsets) {
	i.measureSource()
	i.output.DoneBytes = i.output.TotalBytes
	for key, end := range ends {
		if left := end - max(starts[key], i.journal.position(key).End.Source); left > 0 {
			share := float64(left) / float64(end-starts[key])
			i.output.DoneBytes -= int64(share * float64(i.sizes[key]))
		}
	}
	i.report("copying the records")
}

func (i *importer) report(message string) {
	i.output.Message = message
	content, _ := json.Marshal(i.output)
	os.WriteFile(i.options.ProgressFile, content, 0o600) // the agent ignores an incomplete file
}

// abbreviate lists names for a message.
func abbreviate(names []string) string {
	const limit = 5
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
	}
	return strings.Join(names, ", ")
}
