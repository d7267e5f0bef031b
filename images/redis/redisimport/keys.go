package main

import (
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strconv"
	"time"

	"github.com/gomodule/redigo/redis"
)

// These limits keep each request short, and the source's output buffer small.
const (
	batchKeys    = 500
	pageElements = 1000
	pageBytes    = 1 << 20
)

var (
	seed           = maphash.MakeSeed()
	supportedTypes = []string{"none", "string", "list", "set", "zset", "hash", "stream"}
	errMalformed   = errors.New("the reply is malformed")
)

// checksum does not depend on the order of its elements.
type checksum uint64

func (c *checksum) add(parts ...string) {
	var hash maphash.Hash
	hash.SetSeed(seed)
	for _, part := range parts {
		hash.WriteString(strconv.Itoa(len(part)) + ":")
		hash.WriteString(part)
	}
	*c += checksum(hash.Sum64())
}

// key is a key that is being read.
type key struct {
	name, kind string
	bytes      int64
	expiresAt  int64 // in Unix milliseconds, or negative
	content    checksum
	groups     checksum // of a stream's counters and consumer groups

	cursor       string   // in a set or hash
	offset       int      // in another type
	pageSize     int      // in elements
	awaitingTTLs []string // a page of a hash
	isDone       bool
}

// describe selects the logical database, and returns the keys without their content.
func describe(s *server, db int, names []string) ([]*key, error) {
	s.queue("SELECT", db)
	for _, name := range names {
		// The TTL comes first, so that a key that expires in between does not appear permanent.
		if s.hasExpireTime {
			s.queue("PEXPIRETIME", name)
		} else {
			s.queue("TIME")
			s.queue("PTTL", name)
		}
		s.queue("TYPE", name)
		s.queue("MEMORY", "USAGE", name)
	}
	results, err := s.results()
	if err != nil {
		return nil, err
	}
	results = results[1:]
	var keys []*key
	for _, name := range names {
		k := &key{name: name, cursor: "0", pageSize: pageElements}
		base := time.UnixMilli(0)
		if !s.hasExpireTime {
			if base, err = parseTime(results[0], nil); err != nil {
				return nil, err
			}
			results = results[1:]
		}
		if results, err = redis.Scan(results, &k.expiresAt, &k.kind, &k.bytes); err != nil {
			return nil, err
		}
		if !slices.Contains(supportedTypes, k.kind) {
			return nil, block("the key %.80q in database %d has the type %.20q, which cannot be "+
				"imported. Delete or convert such keys at the source", name, db, k.kind)
		}
		if k.expiresAt >= 0 {
			k.expiresAt += base.UnixMilli()
		}
		if k.bytes > pageBytes {
			k.pageSize = 1
		}
		keys = append(keys, k)
	}
	return keys, nil
}

// adaptPageSize aims at pageBytes, given the size of the last page.
func (k *key) adaptPageSize(bytes int) {
	k.pageSize = max(1, min(4*k.pageSize, pageElements, k.pageSize*pageBytes/(bytes+1)))
}

func totalLength(values []string) (bytes int) {
	for _, value := range values {
		bytes += len(value)
	}
	return bytes
}

// reader computes the checksums of keys, and the commands that recreate them. The result is
// arbitrary for a key that changes meanwhile, so the caller has to detect changes.
type reader struct {
	from *server
	to   *writer // nil discards the commands
	// Checksums omit hash fields that expire before this time, in Unix milliseconds.
	horizon int64
}

func (r reader) read(db int, names []string) ([]*key, error) {
	keys, err := describe(r.from, db, names)
	if err != nil {
		return nil, err
	}
	r.to.send("SELECT", strconv.Itoa(db))
	var group []*key
	var groupBytes int64
	for i, k := range keys {
		r.to.send("UNLINK", k.name)
		if k.kind == "stream" {
			if err := r.readStream(k, true); err != nil {
				return nil, err
			}
		} else if k.kind != "none" {
			group, groupBytes = append(group, k), groupBytes+k.bytes
		}
		if groupBytes >= pageBytes || i == len(keys)-1 {
			if err := r.readPages(group); err != nil {
				return nil, err
			}
			group, groupBytes = nil, 0
		}
	}
	for _, k := range keys {
		if k.expiresAt >= 0 {
			r.to.send("PEXPIREAT", k.name, strconv.FormatInt(k.expiresAt, 10))
		}
	}
	return keys, r.to.flush()
}

// readPages reads one page of each unfinished key per round trip.
func (r reader) readPages(keys []*key) error {
	for len(keys) > 0 && !r.to.hasFailed() {
		for _, k := range keys {
			r.requestPage(k)
		}
		replies, err := r.from.replies()
		if err != nil {
			return err
		}
		for i, k := range keys {
			if err := r.consumePage(k, replies[i]); isReplaced(err) {
				k.isDone = true
			} else if err != nil {
				return r.from.explain(fmt.Sprintf("reading the key %.80q", k.name), err)
			}
		}
		keys = slices.DeleteFunc(keys, func(k *key) bool { return k.isDone })
	}
	return nil
}

// isReplaced reports whether a key or consumer group was deleted while it was being read.
func isReplaced(err error) bool {
	return isReply(err, "WRONGTYPE") || isReply(err, "NOGROUP") || isReply(err, "ERR no such key")
}

func (r reader) requestPage(k *key) {
	switch {
	case k.kind == "string":
		r.from.queue("GETRANGE", k.name, k.offset, k.offset+pageBytes-1)
	case k.kind == "list":
		r.from.queue("LRANGE", k.name, k.offset, k.offset+k.pageSize-1)
	case k.kind == "zset":
		r.from.queue("ZRANGE", k.name, k.offset, k.offset+k.pageSize-1, "WITHSCORES")
	case k.kind == "set":
		r.from.queue("SSCAN", k.name, k.cursor, "COUNT", k.pageSize)
	case k.awaitingTTLs == nil:
		r.from.queue("HSCAN", k.name, k.cursor, "COUNT", k.pageSize)
	default:
		args := []any{k.name, "FIELDS", len(k.awaitingTTLs) / 2}
		for pair := range slices.Chunk(k.awaitingTTLs, 2) {
			args = append(args, pair[0])
		}
		r.from.queue("HPEXPIRETIME", args...)
	}
}

func (r reader) consumePage(k *key, reply any) (err error) {
	var values []string
	switch {
	case k.kind == "string":
		return r.consumeString(k, reply)
	case k.awaitingTTLs != nil:
		return r.consumeFieldTTLs(k, reply)
	case k.kind == "set" || k.kind == "hash":
		k.cursor, values, err = parseScan(reply)
		k.isDone = k.cursor == "0"
	default:
		values, err = redis.Strings(reply, nil)
		k.isDone = len(values) < k.pageSize
	}
	if err != nil || len(values) == 0 {
		return err
	}
	k.adaptPageSize(totalLength(values))
	switch {
	case k.kind == "list":
		for _, value := range values {
			k.content.add(strconv.Itoa(k.offset), value)
			k.offset++
		}
		r.to.send("RPUSH", k.name, values...)
	case k.kind == "set":
		for _, value := range values {
			k.content.add(value)
		}
		r.to.send("SADD", k.name, values...)
	case len(values)%2 != 0:
		return errMalformed
	case k.kind == "zset":
		return r.consumeScores(k, values)
	case r.from.hasFieldExpiry:
		k.awaitingTTLs, k.isDone = values, false
	default:
		for pair := range slices.Chunk(values, 2) {
			k.content.add(pair...)
		}
		r.to.send("HSET", k.name, values...)
	}
	return nil
}

func (r reader) consumeString(k *key, reply any) error {
	page, err := redis.String(reply, nil)
	if err != nil {
		return err
	}
	if k.offset == 0 {
		r.to.send("SET", k.name, page)
	} else {
		r.to.send("APPEND", k.name, page)
	}
	k.content.add(strconv.Itoa(k.offset), page)
	k.offset += len(page)
	k.isDone = len(page) < pageBytes
	return nil
}

func (r reader) consumeScores(k *key, values []string) error {
	for pair := range slices.Chunk(values, 2) {
		// Versions format scores differently, and some encodings drop the sign of zero.
		score, err := strconv.ParseFloat(pair[1], 64)
		if err != nil {
			return errMalformed
		}
		if score == 0 {
			score = 0
		}
		pair[0], pair[1] = strconv.FormatFloat(score, 'g', -1, 64), pair[0]
		k.content.add(pair...)
		k.offset++
	}
	r.to.send("ZADD", k.name, values...)
	return nil
}

func (r reader) consumeFieldTTLs(k *key, reply any) error {
	const permanent, missing = -1, -2
	values := k.awaitingTTLs
	k.awaitingTTLs, k.isDone = nil, k.cursor == "0"
	times, err := redis.Int64s(reply, nil)
	if err != nil {
		return err
	}
	if 2*len(times) != len(values) {
		return errMalformed
	}
	r.to.send("HSET", k.name, values...)
	for i, expiresAt := range times {
		field, value := values[2*i], values[2*i+1]
		switch expiresAt {
		case permanent:
			k.content.add(field, value)
		case missing:
			r.to.send("HDEL", k.name, field)
		default:
			at := strconv.FormatInt(expiresAt, 10)
			r.to.send("HPEXPIREAT", k.name, at, "FIELDS", "1", field)
			if expiresAt >= r.horizon {
				k.content.add(field, value, at)
			}
		}
	}
	return nil
}
