package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	// Time to search for an instant at which no producer is committing.
	quietTimeout = 15 * time.Second
	// The search reads a new baseline after this many rounds.
	baselineRounds    = 4
	transactionsTopic = "__transaction_state"
)

type offsets map[partitionKey]int64

// A baseline is read shortly before a cut. The backup omits records below its start offsets: they
// were deleted before the cut, so the cut contains the results of the application that purged them.
// Its end offsets limit the commits of consumers without transactions.
type baseline struct {
	round        int
	starts, ends offsets
}

// A cut is where a backup ends. It contains every transaction completely or not at all (ADR 52).
type cut struct {
	// The newest baseline that precedes the end offsets of all producers.
	baseline baseline
	// The end offsets after the search.
	last offsets
	// By producer ID, end offsets that were read while that producer wrote no transaction marker.
	byProducer map[int64]offsets
	// Whether all producers are cut at the same instant.
	isSimultaneous bool
}

// of returns a producer's end offsets. An ID that no coordinator lists has been retired, and wrote
// its last marker before the cut.
func (c *cut) of(producer int64) offsets {
	if ends, ok := c.byProducer[producer]; ok {
		return ends
	}
	return c.last
}

// A phase changes whenever a producer begins or ends a transaction.
type phase struct {
	state   string
	epoch   int16
	started int64
}

func (b *backup) phases(ids []string) (map[int64]phase, error) {
	phases := map[int64]phase{}
	if len(ids) == 0 {
		return phases, nil
	}
	described, err := b.admin.DescribeTransactions(background, ids...)
	for _, it := range described {
		err = errors.Join(err, it.Err)
		phases[it.ProducerID] = phase{it.State, it.ProducerEpoch, it.StartTimestamp}
	}
	return phases, err
}

var errNoCoordinator = errors.New("cannot list all transactions for a consistent backup")

// coordinatorEpochs returns the leader epochs of transactionsTopic, which is created on first use.
func coordinatorEpochs(topic kadm.TopicDetail) (map[int32]int32, error) {
	if errors.Is(topic.Err, kerr.UnknownTopicOrPartition) {
		return nil, nil
	} else if topic.Err != nil {
		return nil, fmt.Errorf("%w: topic %s: %w", errNoCoordinator, transactionsTopic, topic.Err)
	}
	epochs := map[int32]int32{}
	for index, partition := range topic.Partitions {
		if partition.Leader < 0 {
			return nil, fmt.Errorf("%w: partition %d of topic %s has no leader. Recover the "+
				"unavailable brokers", errNoCoordinator, index, transactionsTopic)
		}
		epochs[index] = partition.LeaderEpoch
	}
	return epochs, nil
}

// coordinators also checks that the leaders have taken over their partitions.
func (b *backup) coordinators() (map[int32]int32, error) {
	metadata, err := b.admin.Metadata(background, transactionsTopic)
	if err != nil {
		return nil, err
	}
	epochs, err := coordinatorEpochs(metadata.Topics[transactionsTopic])
	if len(epochs) == 0 {
		return nil, err
	}
	ends, err := b.admin.ListEndOffsets(background, transactionsTopic)
	if err = errors.Join(err, ends.Error()); err != nil {
		return nil, fmt.Errorf("%w: topic %s: %w", errNoCoordinator, transactionsTopic, err)
	}
	return epochs, nil
}

// transactionalIDs fails unless every coordinator is available. Kafka omits the IDs of a partition
// without a leader and reports no error, so their producers would be mistaken for retired ones.
func (b *backup) transactionalIDs() ([]string, error) {
	before, err := b.coordinators()
	if err != nil {
		return nil, err
	}
	listed, err := b.admin.ListTransactions(background, nil, nil)
	if err != nil {
		return nil, err
	}
	after, err := b.coordinators()
	if err == nil && !maps.Equal(before, after) {
		err = fmt.Errorf("%w: the leaders of topic %s keep changing. Retry when the brokers are "+
			"stable", errNoCoordinator, transactionsTopic)
	}
	return slices.Sorted(maps.Keys(listed)), err
}

func (b *backup) readBaseline(round int) (baseline, error) {
	starts, err := b.listOffsets(b.admin.ListStartOffsets)
	if err != nil {
		return baseline{}, err
	}
	ends, err := b.listOffsets(b.admin.ListEndOffsets)
	return baseline{round, starts, ends}, err
}

// findCut reads the end offsets between two reads of the transaction coordinators. A producer whose
// phase is the same in both, and is not a Prepare state, wrote no marker in between.
func (b *backup) findCut() (*cut, error) {
	ids, err := b.transactionalIDs()
	if err != nil {
		return nil, err
	}
	var before map[int64]phase
	var newest baseline
	result, baselines := &cut{byProducer: map[int64]offsets{}}, map[int64]baseline{}
	for round, began := 0, time.Now(); time.Since(began) < retryTimeout; round++ {
		if round%baselineRounds == 0 {
			if newest, err = b.readBaseline(round); err != nil {
				return nil, err
			}
			if before, err = b.phases(ids); err != nil {
				return nil, err
			}
		}
		if result.last, err = b.listOffsets(b.admin.ListEndOffsets); err != nil {
			return nil, err
		}
		after, err := b.phases(ids)
		if err != nil {
			return nil, err
		}
		maps.DeleteFunc(result.byProducer, func(producer int64, _ offsets) bool {
			return after[producer] == phase{}
		})
		quiet, known := 0, 0
		result.baseline = newest
		for producer, now := range after {
			if now == before[producer] && !strings.HasPrefix(now.state, "Prepare") {
				result.byProducer[producer], baselines[producer] = result.last, newest
				quiet++
			}
			if result.byProducer[producer] != nil {
				known++
				if own := baselines[producer]; own.round < result.baseline.round {
					result.baseline = own
				}
			}
		}
		result.isSimultaneous = quiet == len(after)
		if result.isSimultaneous || known == len(after) && time.Since(began) > quietTimeout {
			now, err := b.transactionalIDs()
			if err != nil || slices.Equal(now, ids) {
				return result, err
			}
			ids = now
		}
		before = after
	}
	return nil, errors.New("a transactional producer was committing during every attempt to " +
		"find a consistent point for the backup. Check kafka-transactions.sh for a transaction " +
		"that stays in a Prepare state")
}
