package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcd "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

const parallelReads = 8

type key struct {
	name     string
	lease    etcd.LeaseID
	modified int64
	checksum [sha256.Size]byte
	// isEqual is set if the Database has returned the source's value and lease.
	isEqual bool
}

// event is the creation or the last modification of a key. Locks and queues sort their keys by
// these revisions, so the events are replayed in order.
type event struct {
	*key
	revision int64
}

type copier struct {
	source *etcd.Client
	target *target
	// revision is the source's revision at the start of the copy.
	revision int64
	keys     map[string]*key
	events   []event
	granted  map[etcd.LeaseID]bool
	report   output
}

func (t *target) copySource() error {
	source, err := connectSource()
	if err != nil {
		return err
	}
	c := &copier{source: source, target: t, keys: map[string]*key{}}
	c.granted = map[etcd.LeaseID]bool{etcd.NoLease: true}
	if err := t.inspect(source, &c.report); err != nil {
		return err
	}
	// The final compaction makes a watch from one of the source's revisions fail.
	phases := []func() error{c.list, t.clear, c.replay, c.readBack, c.compare, t.compact}
	for _, phase := range phases {
		if err := phase(); err != nil {
			return err
		}
	}
	return nil
}

func (c *copier) list() (err error) {
	c.revision, err = listKeys(c.source, func(entry *mvccpb.KeyValue) error {
		k := &key{name: string(entry.Key), modified: entry.ModRevision}
		if k.name == stateKey {
			return sourceChanged("its import state")
		}
		k.lease, c.keys[k.name] = etcd.LeaseID(entry.Lease), k
		if entry.CreateRevision < k.modified {
			c.events = append(c.events, event{k, entry.CreateRevision})
		}
		c.events = append(c.events, event{k, k.modified})
		return nil
	})
	slices.SortStableFunc(c.events, func(a, b event) int {
		return cmp.Compare(a.revision, b.revision)
	})
	time.Sleep(quietPeriod)
	return err
}

// readValues visits the events in order. The entry is nil for a creation and for a missing key.
func (c *copier) readValues(client *etcd.Client, visit func(event, *mvccpb.KeyValue) error) error {
	for events := range slices.Chunk(c.events, parallelReads) {
		var group errgroup.Group
		entries := make([]*mvccpb.KeyValue, len(events))
		for i, e := range events {
			if e.revision != e.modified {
				continue
			}
			group.Go(func() error {
				response, err := client.Get(ctx, e.name)
				if err != nil {
					return fmt.Errorf("cannot read key %q: %w. Repeat the cutover", e.name, err)
				}
				if len(response.Kvs) > 0 {
					entries[i] = response.Kvs[0]
				}
				return nil
			})
		}
		if err := group.Wait(); err != nil {
			return err
		}
		for i, e := range events {
			if err := visit(e, entries[i]); err != nil {
				return err
			}
		}
		reportProgress(c.report)
	}
	return nil
}

func (c *copier) replay() error {
	c.report = output{Message: "copying the keys", TotalBytes: c.report.TotalBytes}
	if err := c.target.advanceRevision(c.revision); err != nil {
		return err
	}
	return c.readValues(c.source, func(e event, entry *mvccpb.KeyValue) error {
		var value []byte
		if entry != nil {
			value, e.checksum = entry.Value, sha256.Sum256(entry.Value)
			c.report.DoneBytes += int64(len(e.name) + len(value))
		}
		if err := c.resolveLease(e, entry); err != nil {
			return err
		}
		if err := c.copyLease(e.lease); err != nil {
			return fmt.Errorf("cannot copy lease %x: %w. Repeat the cutover", e.lease, err)
		}
		err := c.target.write(etcd.OpPut(e.name, string(value), etcd.WithLease(e.lease)))
		// The comparison checks that a missing lease has also expired at the source.
		if err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return fmt.Errorf("cannot write key %q of %d bytes: %w. Check the Database's health, "+
				"max-request-bytes and quota-backend-bytes", e.name, len(value), err)
		}
		return nil
	})
}

// resolveLease takes the lease from a full read, because etcd 3.7 omits it from a listing of keys.
func (c *copier) resolveLease(e event, entry *mvccpb.KeyValue) error {
	if entry == nil && e.revision == e.modified && e.lease == etcd.NoLease { // may have expired
		response, err := c.source.Get(ctx, e.name, etcd.WithRev(c.revision))
		if err != nil {
			return fmt.Errorf("cannot read deleted key %q: %w. Repeat the cutover", e.name, err)
		}
		if len(response.Kvs) > 0 {
			entry = response.Kvs[0]
		}
	}
	if entry != nil {
		e.lease = etcd.LeaseID(entry.Lease)
	}
	return nil
}

// copyLease keeps the ID and the granted TTL, to which each renewal resets the lease.
func (c *copier) copyLease(id etcd.LeaseID) error {
	if c.granted[id] {
		return nil
	}
	c.granted[id] = true
	lease, err := c.source.TimeToLive(ctx, id)
	if err != nil || lease.GrantedTTL == 0 {
		return err
	}
	request := &etcdserverpb.LeaseGrantRequest{ID: int64(id), TTL: lease.GrantedTTL}
	_, err = etcd.RetryLeaseClient(c.target.Client).LeaseGrant(ctx, request)
	if errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseExist) { // from an earlier cutover
		limited, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		_, err = c.target.KeepAliveOnce(limited, id)
	}
	return err
}

func (c *copier) readBack() error {
	c.report = output{Message: "comparing the keys"}
	return c.readValues(c.target.Client, func(e event, entry *mvccpb.KeyValue) error {
		e.isEqual = entry != nil && etcd.LeaseID(entry.Lease) == e.lease &&
			sha256.Sum256(entry.Value) == e.checksum
		return nil
	})
}

// compare checks that all of the source's keys were copied. The only change that it accepts is the
// expiry of a lease, which continues after the applications have stopped.
func (c *copier) compare() error {
	revision, err := listKeys(c.source, func(entry *mvccpb.KeyValue) error {
		k := c.keys[string(entry.Key)]
		if k == nil || k.modified != entry.ModRevision {
			return sourceChanged(fmt.Sprintf("key %q", entry.Key))
		}
		if !k.isEqual {
			return fmt.Errorf("key %q differs from the source. Stop any application that renews "+
				"its lease, and repeat the cutover", k.name)
		}
		delete(c.keys, k.name)
		return nil
	})
	if err != nil {
		return err
	}
	expired := map[etcd.LeaseID]bool{}
	for _, k := range c.keys {
		if k.lease != etcd.NoLease && !expired[k.lease] {
			lease, err := c.source.TimeToLive(ctx, k.lease)
			if err != nil {
				return err
			}
			expired[k.lease] = lease.GrantedTTL == 0
		}
		if !expired[k.lease] {
			return sourceChanged(fmt.Sprintf("key %q", k.name))
		}
		if err := c.target.write(etcd.OpDelete(k.name)); err != nil {
			return err
		}
	}
	// Each expiry takes one revision. Any other revision belongs to a key that no longer exists.
	if revision != c.revision+int64(len(expired)) {
		return sourceChanged("its revision")
	}
	return c.target.advanceRevision(revision)
}
