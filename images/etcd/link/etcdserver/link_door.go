// What a writer's members tell the mirror, which comes through the tunnel.
//
// Invariant: it only reads, a page at a time, and answers only with a quorum.

package etcdserver

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/lease"
	"go.etcd.io/etcd/mvcc"
)

// diverged is an error that only a seed mends.
type diverged string

func (d diverged) Error() string { return string(d) }

type question struct {
	From mvcc.Place // For a page.
	Base int64      // For a page, 0 is now. For a sum, 0 is when this one became the writer.
}

type reply struct {
	mvcc.Page
	Run    string // While it is the same, the writer has not gone back in time.
	Base   int64
	Leases map[int64]int64 // Their seconds.
	Sum    [sha256.Size]byte
}

type door struct {
	s                 *EtcdServer
	id, password, run string
	server            *http.Server
	turn              sync.Mutex // The store is read for one request at a time.
}

func (s *EtcdServer) openDoor(o order) (*door, error) {
	if o.Password == "" {
		return nil, errors.New("the link has no password yet")
	}
	var run [16]byte
	if _, err := rand.Read(run[:]); err != nil {
		return nil, err
	}
	socket, err := net.Listen("tcp", "127.0.0.1:2383")
	if err != nil {
		return nil, err
	}
	d := &door{s: s, id: o.ID, password: o.Password, run: fmt.Sprintf("%x", run)}
	d.server = s.serveLink(socket, d)
	return d, nil
}

func (d *door) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, password, _ := r.BasicAuth()
	switch {
	case !strings.HasPrefix(r.RemoteAddr, "127.3.0.1:"),
		subtle.ConstantTimeCompare([]byte(password), []byte(d.password)) != 1:
		http.Error(w, "this is for the link's peer only", http.StatusForbidden)
	case r.URL.Path == "/v1/page":
		jsonHandler(d.s, d.page).ServeHTTP(w, r)
	case r.URL.Path == "/v1/sum":
		jsonHandler(d.s, d.sum).ServeHTTP(w, r)
	default:
		http.NotFound(w, r)
	}
}

// page waits a second for news.
func (d *door) page(ctx context.Context, q question) (any, error) {
	if next := d.s.getAppliedIndex() + 1; d.s.KV().Rev() < q.From.Main {
		select {
		case <-d.s.applyWait.Wait(next):
		case <-time.After(time.Second):
		}
	}
	if err := d.s.linearizableReadNotify(ctx); err != nil {
		return nil, err
	}
	if q.Base == 0 {
		q.Base = d.s.KV().Rev()
	}
	d.turn.Lock()
	defer d.turn.Unlock()
	page, err := d.s.KV().(mvcc.Log).Page(q.From, q.Base)
	leases := map[int64]int64{}
	for _, it := range page.Events {
		if known := d.s.lessor.Lookup(lease.LeaseID(it.Kv.Lease)); known != nil {
			leases[it.Kv.Lease] = known.TTL()
		} else if it.Kv.Lease != 0 {
			leases[it.Kv.Lease] = 1 // It has ended, as later changes will show.
		}
	}
	return reply{Page: page, Run: d.run, Base: q.Base, Leases: leases}, forMirror(err)
}

func (d *door) sum(ctx context.Context, q question) (any, error) {
	r, err := d.s.readRecord(ctx, d.id)
	if err != nil {
		return nil, err
	}
	if q.Base == 0 {
		if q.Base = r.modified; r.Link == "" {
			return nil, diverged("the writer lacks the key " + recordKey + ": where it took over")
		}
	}
	d.turn.Lock()
	defer d.turn.Unlock()
	sum, err := d.s.sumAt(ctx, q.Base)
	return reply{Run: d.run, Base: q.Base, Sum: sum}, forMirror(err)
}

// sumAt is that of all keys with their values and leases, in whatever order they were written.
func (s *EtcdServer) sumAt(ctx context.Context, revision int64) (sum [sha256.Size]byte, err error) {
	for page := (mvcc.Page{}); page.Next.Main <= revision && ctx.Err() == nil; {
		if page, err = s.KV().(mvcc.Log).Page(page.Next, revision); err != nil {
			return sum, err
		}
		for _, it := range page.Events {
			if string(it.Kv.Key) != recordKey {
				hash := sha256.New()
				fmt.Fprintf(hash, "%d %x ", it.Kv.Lease, it.Kv.Key)
				hash.Write(it.Kv.Value)
				for i, part := range hash.Sum(nil) {
					sum[i] ^= part
				}
			}
		}
	}
	return sum, ctx.Err()
}

func forMirror(err error) error {
	switch err {
	case mvcc.ErrCompacted:
		return diverged("the writer has compacted changes that the mirror lacks")
	case mvcc.ErrFutureRev:
		return diverged("the writer has gone back in time: the mirror has changes that it lacks")
	}
	return err
}
