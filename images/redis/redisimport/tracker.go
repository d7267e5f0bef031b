package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/gomodule/redigo/redis"
)

const maxTrackedBytes = 32 << 20

// tracker collects the names of keys that change at the source. The invalidation messages do not
// name the logical database. Without a connection, as in an offline import, it reports no changes.
type tracker struct {
	source *server
	pongs  chan struct{} // closed after err is set
	err    error

	mutex      sync.Mutex
	names      map[string]bool
	bytes      int
	wasFlushed bool
}

func (t *tracker) start(sourceInfo fields) error {
	source, err := connectSource()
	if err != nil {
		return err
	}
	t.source, t.pongs, t.names = source, make(chan struct{}, 1), map[string]bool{}
	if _, err := sourceInfoSince(source, sourceInfo); err != nil {
		return err
	}
	id, err := redis.Int64(source.Do("CLIENT", "ID"))
	if err == nil {
		_, err = source.Do("CLIENT", "TRACKING", "ON", "REDIRECT", id, "BCAST")
	}
	if err == nil {
		_, err = source.Do("SUBSCRIBE", "__redis__:invalidate")
	}
	if err != nil {
		return fmt.Errorf("cannot track changes: %w. Otherwise, use mode: Offline", err)
	}
	go func() {
		for t.err == nil {
			t.err = t.receive()
		}
		t.stop()
		close(t.pongs)
	}()
	return nil
}

func (t *tracker) stop() {
	if t.source != nil {
		t.source.Close()
	}
}

func (t *tracker) receive() error {
	const overheadPerName = 48
	message, err := redis.Values(redis.ReceiveWithTimeout(t.source.Conn, 0))
	if err != nil {
		return err
	}
	if len(message) != 3 {
		t.pongs <- struct{}{}
		return nil
	}
	t.mutex.Lock()
	defer t.mutex.Unlock()
	names, err := redis.Strings(message[2], nil)
	if err != nil {
		// Some versions encode the null for a flush as a string (redis/redis#11068).
		t.wasFlushed = true
	}
	for _, name := range names {
		if !t.names[name] {
			t.names[name] = true
			t.bytes += overheadPerName + len(name)
		}
	}
	if t.bytes > maxTrackedBytes {
		return block("keys change faster than they are copied. Add CPU, or use mode: Offline")
	}
	return nil
}

// await returns when all earlier changes have been collected. The source sends them at the end of
// an iteration of its event loop, so they can follow the first PONG.
func (t *tracker) await() error {
	if t.source == nil {
		return nil
	}
	for range 2 {
		t.source.queue("PING")
		_ = t.source.Flush() // A failure also ends `receive`.
		select {
		case _, isOpen := <-t.pongs:
			if !isOpen {
				return fmt.Errorf("change tracking has ended, so the copy starts again: %w", t.err)
			}
		case <-time.After(timeout):
			return errors.New("the source does not respond, so the copy starts again")
		}
	}
	return nil
}

func (t *tracker) take() (names []string, wasFlushed bool) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	names, wasFlushed = slices.Collect(maps.Keys(t.names)), t.wasFlushed
	t.names, t.bytes, t.wasFlushed = map[string]bool{}, 0, false
	return names, wasFlushed
}

func (t *tracker) hasChanged(name string) bool {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.wasFlushed || t.names[name]
}

// isUrgent reports whether the changes should interrupt a scan.
func (t *tracker) isUrgent() bool {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.wasFlushed || t.bytes > maxTrackedBytes/16
}
