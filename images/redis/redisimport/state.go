package main

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/gomodule/redigo/redis"
)

const (
	stateLibrary = "backlotimport"

	copying   = "copying"
	finalized = "finalized"
	opened    = "opened"
)

// state is stored in a function library, which applications cannot change. It is replicated and
// persisted in order with the keys, so a member that has it also has all earlier writes.
type state struct {
	Phase, ID, Cutover string
	// The engine process that ran `finalize`, and its count of evicted keys.
	RunID     string
	Evictions int64
	// Outlasts the attempt.
	Replicas replicas
}

func readState(target *server) (current state, err error) {
	libraries, err := listLibraries(target)
	code, exists := libraries[stateLibrary]
	if err != nil || !exists {
		return current, err
	}
	_, encoded, _ := strings.Cut(code, "return '")
	text, err := hex.DecodeString(strings.TrimSuffix(encoded, "' end)"))
	if err == nil {
		err = json.Unmarshal(text, &current)
	}
	return current, err
}

func (s state) write(target *server) error {
	const code = "#!lua name=%s\nredis.register_function('%[1]s', function() return '%x' end)"
	text, _ := json.Marshal(s)
	_, err := target.Do("FUNCTION", "LOAD", "REPLACE", fmt.Sprintf(code, stateLibrary, text))
	return err
}

// commit writes the state, and waits until a majority of the members has it on disk.
func (s state) commit(target *server) error {
	needed, err := strconv.Atoi(os.Getenv("FOLLOWERS_NEEDED"))
	if err != nil {
		return err
	}
	if err := s.write(target); err != nil {
		return err
	}
	copies, err := redis.Ints(target.Do("WAITAOF", 1, needed, timeout.Milliseconds()/2))
	if err == nil && (copies[0] < 1 || copies[1] < needed) {
		err = fmt.Errorf("only %d of %d required members have stored the data. "+
			"Wait until all members are ready", copies[0]+copies[1], needed+1)
	}
	return err
}

// beginCopying claims an empty Database for this attempt, or invalidates an earlier result.
func beginCopying(target *server, current state) error {
	wanted := state{Phase: copying, ID: param("ID"), Replicas: current.Replicas}
	if current.Phase == copying && current.ID == wanted.ID {
		return nil
	}
	if current.Phase == "" {
		info, err := target.info()
		if err != nil {
			return err
		}
		libraries, err := userLibraries(target)
		if err != nil {
			return err
		}
		if info.keyCount() > 0 || len(libraries) > 0 {
			return refuse("the Database has data that no import wrote. Create another Database")
		}
	}
	if current.Phase == copying {
		// The earlier attempt may have left no memory for the state.
		if err := stopWorker(); err != nil {
			return err
		}
		if err := discardKeys(target); err != nil {
			return err
		}
	}
	return wanted.write(target)
}
