package main

import (
	"bytes"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

var errDifferent = errors.New("the copy differs from the source")

type recordReader struct {
	log *partitionLog
	page
	end int64
}

// take returns the next record, or nil at the end.
func (r *recordReader) take() (record *kgo.Record, err error) {
	for len(r.records) == 0 {
		if r.next >= r.end {
			return nil, nil
		} else if r.page, err = r.log.read(r.next, r.end, noEpoch); err != nil {
			return nil, err
		}
	}
	record, r.records = r.records[0], r.records[1:]
	return record, nil
}

func isSameRecord(a, b *kgo.Record) bool {
	same := func(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }
	sameHeader := func(a, b kgo.RecordHeader) bool { return a.Key == b.Key && same(a.Value, b.Value) }
	return a != nil && b != nil && same(a.Key, b.Key) && same(a.Value, b.Value) &&
		a.Timestamp.Equal(b.Timestamp) && slices.EqualFunc(a.Headers, b.Headers, sameHeader)
}

// compareRecords compares each partition after the given cursor, or from its start.
func (i *importer) compareRecords(skipped map[*position]cursor) error {
	i.output.DoneBytes = 0
	return inParallel(i.source.partitions(), func(key partitionKey) error {
		position := i.journal.position(key)
		from := position.Start
		if skipped[position].Source > from.Source {
			from = skipped[position]
		}
		for {
			err := i.compareRange(key, from, position.End)
			i.mutex.Lock()
			start, isPurged := err.(purgedError)
			if isPurged {
				from = cursor{int64(start), int64(start)}
				err = i.journal.translate(lookup{key, &from.Target})
			} else {
				i.output.DoneBytes += i.sizes[key]
				i.report("comparing the records")
			}
			i.mutex.Unlock()
			if err == errTopicGone { // the next pass deletes its copy
				return nil
			} else if err != nil || !isPurged {
				return key.wrap(err)
			}
		}
	})
}

// compareRange accepts additional records in the copy only if the source compacts the topic.
func (i *importer) compareRange(key partitionKey, from, to cursor) error {
	source := recordReader{i.source.log(key), page{next: from.Source}, to.Source}
	target := recordReader{i.target.log(key), page{next: from.Target}, to.Target}
	isCompacted := i.isCompacted(key.Topic)
	wanted, err := source.take()
	for err == nil {
		found, failure := target.take()
		switch _, isPurged := failure.(purgedError); {
		case isPurged || failure == errTopicGone:
			return errDifferent
		case failure != nil || found == nil && wanted == nil:
			return failure
		case isSameRecord(wanted, found):
			wanted, err = source.take()
		case found == nil || !isCompacted:
			return errDifferent
		}
	}
	return err
}
