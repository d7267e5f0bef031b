// The store as a log: it keeps changes in the order of their revisions. A watch would read the
// same, but loads all that a watcher has missed into memory at once.

package mvcc

import "go.etcd.io/etcd/mvcc/mvccpb"

const (
	pageBytes     = 1 << 20 // No further revision begins in a page of this size.
	revisionBytes = 5 << 20 // A revision is cut when the page has this size.
	eventBytes    = 64      // What an event counts beside its content.
)

// Place is that of a change in the log: its revision, and its number within that.
type Place struct{ Main, Sub int64 }

// Page is a piece of the log.
type Page struct {
	Events []mvccpb.Event
	Next   Place // The first that is not in it.
	Head   int64 // The store's revision.
}

// Log is what the store is beside a KV.
type Log interface {
	// Page has the changes that begin at `from`. Up to the revision `base` these are only the
	// ones that make up its state, and a page ends there.
	Page(from Place, base int64) (Page, error)
}

func (s *store) Page(from Place, base int64) (Page, error) {
	s.mu.RLock() // No compaction begins, and no snapshot replaces the store.
	defer s.mu.RUnlock()
	s.revMu.RLock()
	head, compacted := s.currentRev, s.compactMainRev
	s.revMu.RUnlock()
	isState, needed, last := from.Main <= base, from.Main-1, head
	if isState {
		needed, last = base, base
	}
	if needed < compacted {
		return Page{}, ErrCompacted
	}
	if needed > head || from.Sub > 0 && from.Main > head {
		return Page{}, ErrFutureRev
	}

	page, size := Page{Head: head}, 0
	begin, end := newRevBytes(), newRevBytes()
	revToBytes(revision{from.Main, from.Sub}, begin)
	revToBytes(revision{main: last + 1}, end)
	if !isState && from.Sub > 0 {
		// A mirror cannot compare its data in the middle of a revision. The previous page named
		// this change, so it is missing only if the store was rolled back.
		places, _ := s.few(begin, end)
		if len(places) == 0 || bytesToRev(places[0]) != (revision{from.Main, from.Sub}) {
			return Page{}, ErrFutureRev
		}
	}
	for {
		places, values := s.few(begin, end)
		if len(places) == 0 {
			page.Next = Place{Main: last + 1}
			return page, nil
		}
		for i, value := range values {
			at, limit := bytesToRev(places[i]), revisionBytes
			if isState || at.sub == 0 {
				limit = pageBytes
			}
			if size > 0 && size+len(value) > limit {
				page.Next = Place{at.main, at.sub}
				return page, nil
			}
			size += len(value) + eventBytes
			revToBytes(revision{at.main, at.sub + 1}, begin)
			event := mvccpb.Event{Kv: &mvccpb.KeyValue{}}
			if err := event.Kv.Unmarshal(value); err != nil {
				return Page{}, err
			}
			if isTombstone(places[i]) {
				event.Type = mvccpb.DELETE
			}
			if isState {
				if live, _, _, err := s.kvindex.Get(event.Kv.Key, base); err != nil || live != at {
					continue
				}
			}
			page.Events = append(page.Events, event)
		}
	}
}

// few copies the first entries of a range. Every write waits meanwhile.
func (s *store) few(begin, end []byte) (places, values [][]byte) {
	tx := s.b.BatchTx() // As compaction does: in others, a range with a limit has gaps.
	tx.Lock()
	defer tx.Unlock()
	keys, found := tx.UnsafeRange(keyBucketName, begin, end, 100)
	for i, size := 0, 0; i < len(keys) && size < pageBytes/8; i++ {
		places = append(places, append([]byte{}, keys[i]...))
		values = append(values, append([]byte{}, found[i]...))
		size += len(found[i])
	}
	return places, values
}
