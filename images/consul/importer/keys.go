package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	keysPerRead = 16
	// By default, Consul limits a transaction to 512 KiB of JSON.
	maxBatchBytes = 256 << 10
	maxBatchKeys  = 63
)

// entry is a key, or with a Verb, an operation of a transaction.
type entry struct {
	Verb, Key, Session string `json:",omitempty"`
	Value              []byte `json:",omitempty"`
	Flags              uint64 `json:",omitempty"`
	Index, ModifyIndex uint64 `json:",omitempty"`
}

func (e entry) size() int { return len(e.Key) + len(e.Value) }

func (c *client) transact(operations ...entry) ([]entry, error) {
	type wrapper struct{ KV entry }
	var request []wrapper
	for _, operation := range operations {
		request = append(request, wrapper{operation})
	}
	var response struct{ Results []wrapper }
	err := c.write(http.MethodPut, "txn?consistent", request, &response)
	var results []entry
	for _, result := range response.Results {
		results = append(results, result.KV)
	}
	return results, err
}

// listKeys also returns the index of the last change or deletion of any key.
func (c *client) listKeys() (names []string, index string, err error) {
	err = c.send(http.MethodGet, "kv/?keys&consistent", nil, &names)
	// A proxy's 404 has no index, and does not prove that the store is empty.
	if hasStatus(err, http.StatusNotFound) && c.index != "" {
		err = nil
	}
	return names, c.index, err
}

// readBatch skips keys that no longer exist. A cutover detects that from the index.
func (c *client) readBatch(names []string) ([]entry, error) {
	var reads []entry
	for _, name := range names {
		reads = append(reads, entry{Verb: "get", Key: name})
	}
	for len(reads) > 0 {
		entries, err := c.transact(reads...)
		hasSameKey := func(a, b entry) bool { return a.Key == b.Key }
		if err == nil && !slices.EqualFunc(entries, reads, hasSameKey) {
			err = fmt.Errorf("keys after %q are unreadable. Check the token's policy", names[0])
		}
		position, isMissing := missingKey(err)
		if !isMissing || position >= len(reads) {
			return entries, err
		}
		if name := reads[position].Key; strings.ContainsRune(name, utf8.RuneError) {
			return nil, fmt.Errorf("key %q is not valid UTF-8. Rename it at the source", name)
		}
		reads = slices.Delete(reads, position, position+1)
	}
	return nil, nil
}

// missingKey returns the position of a transaction's read that has found no key.
func missingKey(err error) (position int, isMissing bool) {
	var status statusError
	var body struct {
		Errors []struct {
			OpIndex uint8
			What    string
		}
	}
	if !errors.As(err, &status) || json.Unmarshal(status.body, &body) != nil {
		return 0, false
	}
	for _, failure := range body.Errors {
		if strings.HasSuffix(failure.What, "doesn't exist") {
			return int(failure.OpIndex), true
		}
	}
	return 0, false
}

// readKeys visits all keys, and returns a checksum without the state key. It avoids `?recurse`,
// for which the server would hold all values in one response.
func (c *client) readKeys(visit func(entry) error) (string, error) {
	names, _, err := c.listKeys()
	if err != nil {
		return "", err
	}
	checksum := sha256.New()
	for batch := range slices.Chunk(names, keysPerRead) {
		entries, err := c.readBatch(batch)
		if err != nil {
			return "", err
		}
		for _, e := range entries {
			if err := visit(e); err != nil {
				return "", err
			}
			if e.Key != stateKey {
				fmt.Fprintf(checksum, "%q %d %x\n", e.Key, e.Flags, sha256.Sum256(e.Value))
			}
		}
	}
	return string(checksum.Sum(nil)), nil
}

// keyWriter collects keys into transactions.
type keyWriter struct {
	target     *target
	batch      []entry
	batchBytes int
	progress   output
}

func (w *keyWriter) add(e entry) error {
	if len(w.batch) == maxBatchKeys || w.batchBytes+e.size() > maxBatchBytes {
		if err := w.flush(); err != nil {
			return err
		}
	}
	w.progress.DoneBytes += int64(e.size())
	if e.size() > maxBatchBytes {
		// With `cas=0`, an outdated call cannot overwrite a key.
		path := fmt.Sprintf("kv/%s?cas=0&flags=%d", url.PathEscape(e.Key), e.Flags)
		return w.target.send(http.MethodPut, path, e.Value, nil)
	}
	w.batch = append(w.batch, entry{Verb: "set", Key: e.Key, Value: e.Value, Flags: e.Flags})
	w.batchBytes += e.size()
	return nil
}

func (w *keyWriter) flush() error {
	reportProgress(w.progress)
	err := w.target.commit(w.batch...)
	w.batch, w.batchBytes = nil, 0
	return err
}

func (t *target) copyKeys(source *client, totalBytes int64) error {
	usage, err := t.newKeyUsage()
	if err != nil {
		return err
	}
	writer := keyWriter{target: t}
	writer.progress = output{Message: "copying the keys", TotalBytes: totalBytes}
	expected, err := source.readKeys(func(e entry) error {
		if e.Session != "" {
			return fmt.Errorf("session %s at the source still locks key %q. Stop its application, "+
				"destroy the session, and repeat the cutover", e.Session, e.Key)
		}
		if err := usage.add(e); err != nil {
			return err
		}
		return writer.add(e)
	})
	if err == nil {
		err = writer.flush()
	}
	if err != nil {
		return err
	}
	reportProgress(output{Message: "comparing the keys"})
	actual, err := t.readKeys(func(entry) error { return nil })
	if err == nil && actual != expected {
		return errors.New("the copied keys differ from the source. Repeat the cutover")
	}
	return err
}
