package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"go.etcd.io/etcd/api/v3/mvccpb"
	etcd "go.etcd.io/etcd/client/v3"
)

const (
	// The server loads the values of a page, even if only the keys are requested.
	pageSize = 200
	// Memory for one key in this program and in etcd's index, without its name.
	memoryPerKey = 1024
	// Number of writes that the cutover may spend on reaching the source's revision.
	maxRevisionGap = 200_000
)

var errTooManyKeys = errors.New("the source's keys do not fit in the Database's memory. " +
	"Increase spec.resources.limits.memory")

func connectSource() (*etcd.Client, error) {
	password, err := readSecret("import/password")
	if err != nil {
		return nil, err
	}
	config := etcd.Config{Username: param("USERNAME"), Password: password}
	if config.TLS, err = sourceTLS(); err != nil {
		return nil, err
	}
	source, err := connect(sourceURL(), config)
	if err == nil {
		// etcd rejects a range that is only partly readable.
		_, _, err = countKeys(source)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the keys of %s: %w. Check the source's Secret, and "+
			"that its user can read all keys", sourceURL(), err)
	}
	return source, nil
}

func countKeys(client *etcd.Client) (count, revision int64, err error) {
	response, err := client.Get(ctx, firstKey, etcd.WithFromKey(), etcd.WithCountOnly())
	if err != nil {
		return 0, 0, err
	}
	return response.Count, response.Header.GetRevision(), nil
}

// listKeys visits all keys without their values, and returns the revision that it has read.
func listKeys(client *etcd.Client, visit func(*mvccpb.KeyValue) error) (int64, error) {
	start, revision, memory := firstKey, int64(0), resourceLimit("DB_MEMORY_BYTES")
	for {
		page, err := client.Get(ctx, start, etcd.WithFromKey(), etcd.WithKeysOnly(),
			etcd.WithLimit(pageSize), etcd.WithRev(revision))
		if err != nil {
			return 0, fmt.Errorf("cannot list the source's keys: %w. Repeat the cutover", err)
		}
		if revision == 0 {
			revision = page.Header.GetRevision()
		}
		for _, entry := range page.Kvs {
			if memory -= memoryPerKey + 3*int64(len(entry.Key)); memory < 0 {
				return 0, errTooManyKeys
			}
			if err := visit(entry); err != nil {
				return 0, err
			}
			start = string(entry.Key) + "\x00"
		}
		if !page.More || len(page.Kvs) == 0 {
			return revision, nil
		}
	}
}

// hasV2Keys reports whether the source serves keys through the v2 API, which has its own store.
func hasV2Keys() bool {
	config, _ := sourceTLS()
	response, err := newHTTPClient(config).Get(sourceURL() + "/v2/keys")
	if err != nil {
		return false // The port may serve only gRPC.
	}
	defer response.Body.Close()
	var root struct {
		Node      struct{ Nodes []struct{} }
		ErrorCode int
	}
	_ = json.NewDecoder(io.LimitReader(response.Body, maxResponseBytes)).Decode(&root)
	return len(root.Node.Nodes) > 0 || root.ErrorCode != 0
}

func (t *target) inspectSource(report *output) error {
	source, err := connectSource()
	if err != nil {
		return err
	}
	return t.inspect(source, report)
}

func (t *target) inspect(source *etcd.Client, report *output) error {
	count, revision, err := countKeys(source)
	if err != nil {
		return err
	}
	own, err := t.Status(ctx, targetURL)
	if err != nil {
		return err
	}
	var blockers []error
	block := func(format string, values ...any) {
		blockers = append(blockers, fmt.Errorf(format, values...))
	}
	if param("DATABASE") != "" {
		block("etcd has no databases. Remove the key database from the source's Secret")
	}
	if state, err := source.Get(ctx, stateKey); err != nil {
		return err
	} else if state.Count > 0 {
		block("the source has an unfinished import. Complete that import first")
	}
	if hasV2Keys() {
		block("the source's v2 store is in use, and cannot be imported. Migrate its keys to v3, " +
			"and restart the source with --enable-v2=false")
	}
	if count > resourceLimit("DB_MEMORY_BYTES")/memoryPerKey {
		blockers = append(blockers, errTooManyKeys)
	}
	if revision-own.Header.Revision > maxRevisionGap {
		block("the revision would go back from %d to %d. Delete this Database and create it "+
			"again: it starts at a high revision only if the source's Secret is valid by then",
			revision, own.Header.Revision)
	}
	if status, err := source.Status(ctx, sourceURL()); err != nil {
		report.warn("cannot read the source's size: %v. Check that it fits the quota", err)
	} else if report.TotalBytes = status.DbSizeInUse; status.DbSizeInUse > own.DbSizeQuota {
		block("the source uses %dMi, but the Database's quota is %dMi. Compact the source, or "+
			"increase spec.storage.size and quota-backend-bytes",
			status.DbSizeInUse>>20, own.DbSizeQuota>>20)
	}
	report.warn("%d keys get higher revisions in the same order. Their history is not imported, "+
		"and their version counters restart. Restart all clients after the cutover", count)
	report.warn("leases restart with their full TTL. Leases without keys are not imported")
	report.warn("users and roles are not imported. Use the binding or DatabaseAccounts")
	return errors.Join(blockers...)
}
