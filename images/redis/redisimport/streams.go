package main

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"
)

// These commands change a stream without an invalidation message.
var untrackedCommands = []string{
	"xack", "xackdel", "xautoclaim", "xclaim", "xdelex", "xgroup", "xnack", "xreadgroup", "xsetid",
}

func mayHaveChangedGroups(now, earlier fields) bool {
	return slices.ContainsFunc(now.commandsSince(earlier), func(name string) bool {
		name, _, _ = strings.Cut(name, "|")
		return slices.Contains(untrackedCommands, name)
	})
}

func (r reader) readStream(k *key, withEntries bool) error {
	if err := r.readStreamParts(k, withEntries); err != nil && !isReplaced(err) {
		return fmt.Errorf("cannot read the stream %.80q: %w", k.name, err)
	}
	return nil
}

func (r reader) readStreamParts(k *key, withEntries bool) error {
	r.from.queue("XINFO", "STREAM", k.name)
	r.from.queue("XINFO", "GROUPS", k.name)
	results, err := r.from.results()
	if err != nil {
		return err
	}
	stream := scalarFields(results[0])
	groups, err := redis.Values(results[1], nil)
	if err != nil {
		return err
	}
	r.to.send("XADD", k.name, "0-1", "", "")
	r.removePlaceholders(k)
	for _, group := range groups {
		if err := r.readGroup(k, scalarFields(group)["name"]); err != nil && !isReplaced(err) {
			return err
		}
	}
	lastID := stream["last-generated-id"]
	if withEntries {
		if err := r.readEntries(k, lastID); err != nil {
			return err
		}
	}
	// Redis 6.2 has no counters.
	added := max(stream.number("entries-added"), stream.number("length"), int64(k.offset))
	counters := []string{lastID, "ENTRIESADDED", strconv.FormatInt(added, 10),
		"MAXDELETEDID", cmp.Or(stream["max-deleted-entry-id"], "0-0")}
	k.groups.add(counters...)
	r.to.send("XSETID", k.name, counters...)
	for _, reply := range groups {
		group, read := scalarFields(reply), "-1"
		if group["entries-read"] != "" {
			read = strconv.FormatInt(min(group.number("entries-read"), added), 10)
		}
		position := []string{k.name, group["name"], group["last-delivered-id"], "ENTRIESREAD", read}
		k.groups.add(position...)
		r.to.send("XGROUP", "SETID", position...)
	}
	return nil
}

// removePlaceholders leaves an empty stream that accepts any ID. Pending entries remain.
func (r reader) removePlaceholders(k *key) {
	r.to.send("XTRIM", k.name, "MAXLEN", "0")
	r.to.send("XSETID", k.name, "0-0")
}

func (r reader) readGroup(k *key, group string) error {
	r.to.send("XGROUP", "CREATE", k.name, group, "0")
	consumers, err := redis.Values(r.from.Do("XINFO", "CONSUMERS", k.name, group))
	if err != nil {
		return err
	}
	for _, consumer := range consumers {
		// At the target, the unnamed consumer owns the entries that XNACK has released.
		if name := scalarFields(consumer)["name"]; name != "" {
			k.groups.add(group, name)
			r.to.send("XGROUP", "CREATECONSUMER", k.name, group, name)
		}
	}
	for start := "-"; !r.to.hasFailed(); {
		page, err := redis.Values(r.from.Do("XPENDING", k.name, group, start, "+", pageElements))
		if err != nil {
			return err
		}
		now := time.Now().UnixMilli()
		for _, reply := range page {
			var id, consumer string
			var idle, deliveries, deliveredAt int64
			parts, _ := reply.([]any)
			if _, err := redis.Scan(parts, &id, &consumer, &idle, &deliveries); err != nil {
				return err
			}
			if idle >= 0 {
				deliveredAt = max(0, now-idle)
			}
			count := strconv.FormatInt(deliveries, 10)
			k.groups.add(group, consumer, id, count)
			// XCLAIM ignores IDs without an entry, but deleted entries can be pending.
			r.to.send("XADD", k.name, id, "", "")
			r.to.send("XCLAIM", k.name, group, consumer, "0", id,
				"TIME", strconv.FormatInt(deliveredAt, 10), "RETRYCOUNT", count, "FORCE", "JUSTID")
			start = "(" + id
		}
		r.removePlaceholders(k)
		if len(page) < pageElements {
			break
		}
	}
	return nil
}

func (r reader) readEntries(k *key, lastID string) error {
	for start := "-"; start != "("+lastID && !r.to.hasFailed(); {
		page, err := redis.Values(r.from.Do("XRANGE", k.name, start, lastID, "COUNT", k.pageSize))
		if err != nil || len(page) == 0 {
			return err
		}
		bytes := 0
		for _, reply := range page {
			id, values, err := parseScan(reply) // An entry has the same shape.
			if err != nil {
				return err
			}
			entry := append([]string{id}, values...)
			k.content.add(entry...)
			r.to.send("XADD", k.name, entry...)
			k.offset++
			start, bytes = "("+id, bytes+totalLength(entry)
		}
		k.adaptPageSize(bytes)
	}
	return nil
}
