// A mirror's leader fetches pages of the writer's log, and makes a transaction of each.
//
// Invariant: a mirror that has a whole revision goes on, and says Replicating, only with a run of
// the writer whose data it has compared with its own.

package etcdserver

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"go.etcd.io/etcd/lease"
	"go.etcd.io/etcd/mvcc"
	"go.etcd.io/etcd/mvcc/mvccpb"
)

type unreachable struct{ error }

type progress struct {
	flow, message string
	has, head     int64 // Revisions of the writer.
	heard, inStep time.Time
}

type copier struct {
	s             *EtcdServer
	order         order
	stop          func() (trusted string)
	tunnel        http.Transport
	trusted       string // The run that was compared.
	inStep, swept time.Time
	progress      atomic.Pointer[progress]
}

func (s *EtcdServer) startCopier(o order, trusted string) *copier {
	c := &copier{s: s, order: o, trusted: trusted}
	c.progress.Store(&progress{flow: "Connecting"})
	ctx, cancel := context.WithCancel(s.ctx)
	ended := make(chan string, 1)
	s.goAttach(func() {
		c.run(ctx)
		c.tunnel.CloseIdleConnections()
		ended <- c.trusted
	})
	c.stop = func() (trusted string) {
		cancel()
		select {
		case trusted = <-ended:
		case <-s.stopping:
		}
		return trusted
	}
	return c
}

func (c *copier) status(token string) object {
	now := *c.progress.Load()
	if now.flow == "Replicating" && time.Since(now.heard) > 5*time.Second {
		now = progress{flow: "Stalled", message: "no response from the writer for 5 s"}
	}
	result := object{"flow": now.flow, "message": now.message}
	if now.head > 0 {
		result["lag"] = now.head - now.has
	}
	if !now.inStep.IsZero() { // A new leader cannot know for how long it has been behind.
		result["lagSeconds"] = int(now.heard.Sub(now.inStep).Seconds())
	}
	if token != "" {
		isInStep := now.flow == "Replicating" && now.has == now.head
		result["reached"] = isInStep && token == fmt.Sprint(now.has)
	}
	return result
}

func (c *copier) run(ctx context.Context) {
	for ctx.Err() == nil {
		now, pause := progress{flow: "Connecting"}, 500*time.Millisecond
		if !c.s.isLeader() {
			c.trusted, c.inStep = "", time.Time{}
		} else if err := c.step(ctx); err == nil {
			continue
		} else {
			now.message = err.Error()
			switch err.(type) {
			case unreachable:
			case diverged:
				now.flow, c.trusted, pause = "Diverged", "", 5*time.Minute
			default:
				now.flow = "Stalled"
			}
		}
		c.progress.Store(&now)
		c.tunnel.CloseIdleConnections() // The next may lead to another member.
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}

func (c *copier) step(ctx context.Context) error {
	r, err := c.s.readRecord(ctx, c.order.ID)
	isComparable := r.isWhole() && r.Next.Sub == 0
	switch {
	case err != nil:
		return err
	case r.Epoch > c.order.Epoch, r.IsClosed && r.Epoch == c.order.Epoch:
		return errNewerEpoch
	case len(c.s.Alarms()) > 0: // It could not take over.
		return errors.New("an etcd alarm on the mirror blocks replication. Check its health")
	case !r.isWhole() && atomic.LoadInt64(&c.s.inflightSnapshots) > 0: // No entries are trimmed.
		return errors.New("the initial sync is waiting for a member to catch up")
	case !r.isOpen(): // It was the writer.
		return c.compare(ctx, r, 0)
	case !r.isLastWrite():
		return diverged("the mirror was modified outside the link")
	case isComparable && c.trusted == "":
		return c.compare(ctx, r, r.Next.Main-1)
	}
	result, err := c.ask(ctx, "page", question{r.Next, r.Base}, 30*time.Second)
	if _, is := err.(diverged); is && !r.isWhole() {
		return c.s.resetMirror(ctx, c.order, r)
	}
	if err != nil {
		return err
	}
	if result.Run != c.trusted || !r.isWhole() {
		if c.trusted = ""; isComparable {
			return nil
		}
	}
	if result.Next != r.Next {
		if err := c.store(ctx, r, result); err != nil {
			return err
		}
	}
	c.note(result.Next.Main-1, result.Head)
	return c.sweep(ctx)
}

// compare proves that the data here is what the writer had at that revision.
func (c *copier) compare(ctx context.Context, r record, revision int64) error {
	if c.progress.Load().flow == "Replicating" {
		c.progress.Store(&progress{flow: "Connecting", message: "comparing data with the writer"})
	}
	result, err := c.ask(ctx, "sum", question{Base: revision}, sumLimit)
	if err != nil {
		return err
	}
	own, err := c.s.sumAt(ctx, r.head)
	if err != nil {
		return err
	}
	if own != result.Sum {
		return diverged(fmt.Sprint("mirror data differs from the writer at revision ", result.Base))
	}
	c.trusted = result.Run
	if r.isOpen() {
		return nil
	}
	r.IsClosed, r.Base, r.Next = false, result.Base, mvcc.Place{Main: result.Base + 1}
	return c.s.writeRecord(ctx, c.order, r)
}

func (c *copier) store(ctx context.Context, r record, result reply) error {
	var ops []operation
	seen := map[string]bool{recordKey: true} // A transaction changes a key once.
	for i := len(result.Events) - 1; i >= 0; i-- {
		it := result.Events[i]
		if it.Kv == nil || len(it.Kv.Key) == 0 {
			return errors.New("the writer sent an event without a key")
		}
		key, id := string(it.Kv.Key), it.Kv.Lease
		if seen[key] {
			continue
		}
		seen[key] = true
		if it.Type == mvccpb.DELETE {
			ops = append(ops, deleteOp(key, ""))
			continue
		}
		ops = append(ops, putOp(key, it.Kv.Value, id))
		if id != 0 && c.s.lessor.Lookup(lease.LeaseID(id)) == nil {
			grant := &pb.LeaseGrantRequest{ID: id, TTL: result.Leases[id]}
			_, err := c.s.proposeOwn(ctx, pb.InternalRaftRequest{LeaseGrant: grant})
			if err != nil {
				return err
			}
		}
	}
	r.Base, r.Next = result.Base, result.Next
	return c.s.writeRecord(ctx, c.order, r, ops...)
}

func (c *copier) note(has, head int64) {
	now := progress{flow: "Replicating", has: has, head: head, heard: time.Now()}
	if c.trusted == "" {
		now.flow = "CatchingUp"
	}
	if has == head {
		c.inStep = now.heard
	}
	now.inStep = c.inStep
	c.progress.Store(&now)
}

// sweep revokes leases without keys, as none expires here.
func (c *copier) sweep(ctx context.Context) error {
	if time.Since(c.swept) < 10*time.Second {
		return nil
	}
	for _, it := range c.s.lessor.Leases() {
		if len(it.Keys()) > 0 {
			continue
		}
		r, err := c.s.readRecord(ctx, c.order.ID)
		if err != nil || !r.isOpen() || !c.s.isLeader() || len(it.Keys()) > 0 {
			return err
		}
		revoke := &pb.LeaseRevokeRequest{ID: int64(it.ID)}
		if _, err := c.s.proposeOwn(ctx, pb.InternalRaftRequest{LeaseRevoke: revoke}); err != nil {
			return err
		}
	}
	c.swept = time.Now()
	return nil
}

func (c *copier) ask(ctx context.Context, what string, q question, limit time.Duration) (
	result reply, err error,
) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	body, _ := json.Marshal(q)
	url := "http://127.2.0.1:7446/v1/" + what
	request, _ := http.NewRequestWithContext(ctx, "POST", url, bytes.NewReader(body))
	request.SetBasicAuth("link", c.order.Password)
	response, err := c.tunnel.RoundTrip(request)
	if err == nil {
		defer response.Body.Close()
		body, err = io.ReadAll(io.LimitReader(response.Body, 32<<20))
	}
	switch {
	case err != nil:
		return result, unreachable{fmt.Errorf("the writer is unreachable: %w", err)}
	case response.StatusCode == http.StatusConflict:
		return result, diverged(bytes.TrimSpace(body))
	case response.StatusCode != http.StatusOK:
		return result, fmt.Errorf("the writer returned an error: %.200s", bytes.TrimSpace(body))
	}
	err = json.Unmarshal(body, &result)
	return result, err
}
