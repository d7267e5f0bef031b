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
		now = progress{flow: "Stalled", message: "nothing has come from the writer for 5 s"}
	}
	said := object{"flow": now.flow, "message": now.message}
	if now.head > 0 {
		said["lag"] = now.head - now.has
	}
	if !now.inStep.IsZero() { // A new leader cannot know for how long it has been behind.
		said["lagSeconds"] = int(now.heard.Sub(now.inStep).Seconds())
	}
	if token != "" {
		isInStep := now.flow == "Replicating" && now.has == now.head
		said["reached"] = isInStep && token == fmt.Sprint(now.has)
	}
	return said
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
		return errors.New("the mirror has an alarm, and takes no data: see its health")
	case !r.isWhole() && atomic.LoadInt64(&c.s.inflightSnapshots) > 0: // No entries are trimmed.
		return errors.New("the first copy waits for a member that catches up")
	case !r.isOpen(): // It was the writer.
		return c.compare(ctx, r, 0)
	case !r.isLastWrite():
		return diverged("somebody else has written to the mirror")
	case isComparable && c.trusted == "":
		return c.compare(ctx, r, r.Next.Main-1)
	}
	said, err := c.ask(ctx, "page", question{r.Next, r.Base}, 30*time.Second)
	if _, is := err.(diverged); is && !r.isWhole() {
		return c.s.beginAnew(ctx, c.order, r)
	}
	if err != nil {
		return err
	}
	if said.Run != c.trusted || !r.isWhole() {
		if c.trusted = ""; isComparable {
			return nil
		}
	}
	if said.Next != r.Next {
		if err := c.store(ctx, r, said); err != nil {
			return err
		}
	}
	c.note(said.Next.Main-1, said.Head)
	return c.sweep(ctx)
}

// compare proves that the data here is what the writer had at that revision.
func (c *copier) compare(ctx context.Context, r record, revision int64) error {
	if c.progress.Load().flow == "Replicating" {
		c.progress.Store(&progress{flow: "Connecting", message: "the two compare their data"})
	}
	said, err := c.ask(ctx, "sum", question{Base: revision}, sumLimit)
	if err != nil {
		return err
	}
	own, err := c.s.sumAt(ctx, r.head)
	if err != nil {
		return err
	}
	if own != said.Sum {
		return diverged(fmt.Sprint("the writer had other data at its revision ", said.Base))
	}
	c.trusted = said.Run
	if r.isOpen() {
		return nil
	}
	r.IsClosed, r.Base, r.Next = false, said.Base, mvcc.Place{Main: said.Base + 1}
	return c.s.writeRecord(ctx, c.order, r)
}

func (c *copier) store(ctx context.Context, r record, said reply) error {
	var ops []operation
	seen := map[string]bool{recordKey: true} // A transaction changes a key once.
	for i := len(said.Events) - 1; i >= 0; i-- {
		it := said.Events[i]
		if it.Kv == nil || len(it.Kv.Key) == 0 {
			return errors.New("the writer sends a change without a key")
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
			grant := &pb.LeaseGrantRequest{ID: id, TTL: said.Leases[id]}
			_, err := c.s.proposeOwn(ctx, pb.InternalRaftRequest{LeaseGrant: grant})
			if err != nil {
				return err
			}
		}
	}
	r.Base, r.Next = said.Base, said.Next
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
	said reply, err error,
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
		return said, unreachable{fmt.Errorf("the writer does not answer: %w", err)}
	case response.StatusCode == http.StatusConflict:
		return said, diverged(bytes.TrimSpace(body))
	case response.StatusCode != http.StatusOK:
		return said, fmt.Errorf("the writer says: %.200s", bytes.TrimSpace(body))
	}
	err = json.Unmarshal(body, &said)
	return said, err
}
