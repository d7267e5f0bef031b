package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"syscall"
	"time"

	"github.com/gomodule/redigo/redis"
)

const (
	// The preflight check is repeated, so it inspects only this many keys per logical database.
	sampledKeys = 10_000
	allKeys     = math.MaxInt

	maxClockSkew  = 5 * time.Second
	largeKeyBytes = 16 << 20
	manyStreams   = 1000
)

func check(target *server) (result output) {
	warnings, problems := inspect(target)
	result.Warnings = warnings
	for _, problem := range problems {
		if problem != nil && !slices.Contains(result.Blockers, problem.Error()) {
			result.Blockers = append(result.Blockers, problem.Error())
		}
	}
	return result
}

func inspect(target *server) (warnings []string, problems []error) {
	source, err := connectSource()
	if err != nil {
		return nil, []error{err}
	}
	info, sourceErr := source.info()
	targetInfo, targetErr := target.info()
	if err := errors.Join(sourceErr, targetErr); err != nil {
		return nil, []error{err}
	}
	if problems = checkServers(source, target, info); errors.Join(problems...) != nil {
		return nil, problems
	}
	warnings, keysErr := inspectKeys(source, sampledKeys)
	libraries, librariesErr := userLibraries(source)
	_, commandErr := commandFlags(source, "set")
	problems = []error{keysErr, librariesErr, commandErr}
	// An earlier attempt's keys can fill the Database until `sync`, which records the replicas too.
	_ = watchReplicas(source, target, false)
	if isLive() {
		problems = append(problems, new(tracker).start(info))
	}
	warnings = append(warnings, "ACL users, settings and cached scripts are not imported. "+
		"Clients that use EVALSHA have to load their scripts again.")
	if len(libraries) > 0 {
		warnings = append(warnings, "Function libraries are imported, but applications cannot "+
			"run FUNCTION LOAD in the Database.")
	}
	if info["module"] != "" {
		warnings = append(warnings, "The source's modules are not imported.")
	}
	if param("DATABASE") != "" {
		warnings = append(warnings, "All logical databases are imported and keep their numbers, "+
			"although the source's Secret has the key `database`.")
	}
	if policy := info["maxmemory_policy"]; policy != targetInfo["maxmemory_policy"] {
		warnings = append(warnings, fmt.Sprintf("The source has the eviction policy %.30q. "+
			"To keep it, set spec.config.maxmemory-policy.", policy))
	}
	return warnings, problems
}

// checkServers runs the checks that do not read keys. The result can contain nil.
func checkServers(source, target *server, info fields) (problems []error) {
	targetInfo, err := target.info()
	if err != nil {
		return []error{err}
	}
	add := func(format string, values ...any) {
		problems = append(problems, fmt.Errorf(format, values...))
	}
	var major, minor int
	_, _ = fmt.Sscanf(info["redis_version"], "%d.%d", &major, &minor)
	switch {
	case major < 6 || major == 6 && minor < 2:
		add("the source has the version %.20q. Upgrade it to 6.2 or later", info["redis_version"])
	case info["cluster_enabled"] == "1":
		add("the source runs in cluster mode. Move its keys to a standalone server first")
	case info["role"] != "master":
		add("the source is a replica or a Sentinel. Use the host of the primary")
	case info["run_id"] == targetInfo["run_id"]:
		add("the source is the Database itself. Use the host of another server")
	case info["cmdstat_ping"] == "":
		add("the source has no INFO commandstats, so writes cannot be detected. " +
			"Connect to the server without a proxy")
	}
	if problems != nil {
		return problems
	}
	for db := range info.databases() {
		if _, err := target.Do("SELECT", db); isReply(err, "ERR") {
			add("the source has keys in database %d. Create the Database again with "+
				"spec.config.databases set to at least %d", db, db+1)
		}
	}
	if indexes, _ := redis.Values(source.Do("FT._LIST")); len(indexes) > 0 {
		add("the source has search indexes, which cannot be imported. Drop them first")
	}
	needed := info.dataBytes() + targetInfo.number("repl_backlog_size") +
		targetInfo.number("used_memory_startup")
	if limit := targetInfo.number("maxmemory"); limit > 0 && needed > limit {
		add("the data and the replication backlog need about %d MiB, but maxmemory is %d MiB. %s",
			needed>>20+1, limit>>20, raiseMemory)
	}
	var volume syscall.Statfs_t
	needed = 2 * info.dataBytes()
	if syscall.Statfs("/data", &volume) == nil && int64(volume.Blocks)*volume.Bsize < needed {
		add("the append-only files need at least %d MiB. Raise spec.storage.size", needed>>20+1)
	}
	before := time.Now()
	clock, err := parseTime(source.Do("TIME"))
	if skew := max(before.Sub(clock), time.Until(clock)); err == nil && skew > maxClockSkew {
		add("the source's clock differs by %s, so keys would expire at the wrong time. "+
			"Synchronize the clocks", skew.Round(time.Second))
	}
	return append(problems, err, checkKeyAccess(source))
}

// checkKeyAccess fails if the user's key patterns are restricted. A source can omit the changes of
// other keys from its invalidation messages without an error (redis/redis#15371).
func checkKeyAccess(source *server) error {
	var names []any
	for first := range 256 {
		names = append(names, append([]byte{byte(first)}, rand.Text()...))
	}
	_, err := source.Conn.Do("MGET", names...)
	if isReply(err, "NOPERM") {
		return block("the source's user cannot read all keys (NOPERM), so keys could be " +
			"omitted. Grant it ~* and +@read")
	}
	return source.explain("MGET", err)
}

// inspectKeys checks the types and sizes of up to `limit` keys in each logical database.
func inspectKeys(source *server, limit int) (warnings []string, err error) {
	info, err := source.info()
	if err != nil {
		return nil, err
	}
	errLimit := errors.New("limit reached")
	largest, streams, isPartial := &key{}, 0, false
	for db := range info.databases() {
		seen := 0
		err := source.scan(db, func(names []string) error {
			if seen >= limit {
				return errLimit
			}
			seen += len(names)
			keys, err := describe(source, db, names)
			for _, k := range keys {
				if k.bytes > largest.bytes {
					largest = k
				}
				if k.kind == "stream" {
					streams++
				}
			}
			return err
		})
		if err == errLimit {
			isPartial = true
		} else if err != nil {
			return nil, err
		}
	}
	if isPartial {
		warnings = append(warnings, "Only a sample of the keys was inspected. A key of an "+
			"unsupported type fails the import before writes have to stop.")
	}
	if isLive() && largest.bytes > largeKeyBytes {
		warnings = append(warnings, fmt.Sprintf("The key %.80q has %d MiB. Each change copies it "+
			"again, which loads the source and prolongs the cutover.",
			largest.name, largest.bytes>>20))
	}
	if isLive() && streams > manyStreams {
		warnings = append(warnings, fmt.Sprintf("The source has at least %d streams. Comparing "+
			"their consumer groups prolongs the cutover.", streams))
	}
	if streams > 0 {
		warnings = append(warnings, "The idle times of stream consumers and the deduplication "+
			"state of XADD IDMP are not imported.")
	}
	return warnings, nil
}
