package main

import (
	"errors"
	"time"

	"github.com/gomodule/redigo/redis"
)

const raiseMemory = "Raise spec.resources.limits.memory, and spec.config.maxmemory if it is set"

var errMemory = block("the data does not fit into the Database's maxmemory. " + raiseMemory)

// writer sends commands to the target in batches, and retains the first error. A nil writer
// discards them.
type writer struct {
	target   *server
	initial  fields // the target's INFO before the first write
	commands []command
	bytes    int
	err      error
}

type command struct {
	name string
	args redis.Args
}

func (w *writer) hasFailed() bool { return w != nil && w.err != nil }

func (w *writer) send(name, first string, rest ...string) {
	const overheadPerCommand = 128
	if w == nil || w.err != nil {
		return
	}
	w.commands = append(w.commands, command{name, redis.Args{first}.AddFlat(rest)})
	w.bytes += overheadPerCommand + len(first) + totalLength(rest)
	if w.bytes >= pageBytes {
		w.err = w.flush()
	}
}

func (w *writer) flush() error {
	if w == nil {
		return nil
	}
	if w.err == nil {
		_, w.err = targetInfoSince(w.target, w.initial)
	}
	if w.err == nil {
		for _, it := range w.commands {
			w.target.queue(it.name, it.args...)
		}
		_, w.err = w.target.results()
	}
	w.commands, w.bytes = nil, 0
	return w.err
}

// targetInfoSince returns INFO, and fails if the target may have lost keys since the earlier one.
func targetInfoSince(target *server, earlier fields) (fields, error) {
	now, err := target.info()
	switch {
	case err != nil:
		return nil, err
	case now["role"] != "master" || now["master_replid"] != earlier["master_replid"]:
		return nil, errors.New("the Database's leader has changed, so the copy starts again")
	case now["evicted_keys"] != earlier["evicted_keys"]:
		return nil, errMemory
	}
	return now, nil
}

// discardKeys deletes the keys of an unfinished import, and waits until their memory is free.
func discardKeys(target *server) error {
	current, err := readState(target)
	if err != nil {
		return err
	}
	if current.Phase != copying {
		return errors.New("the Database is not being imported, so its keys are retained")
	}
	if _, err := target.Do("FLUSHALL", "ASYNC"); err != nil {
		return err
	}
	for {
		info, err := target.info()
		if err != nil || info.number("lazyfree_pending_objects") == 0 {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
}
