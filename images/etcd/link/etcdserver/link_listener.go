// What a writer's members tell the mirror, which comes through the tunnel.
//
// Invariant: it only reads, and answers only with a quorum. Whatever the peer does, it has one
// connection and one page in memory.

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
	"time"

	"go.etcd.io/etcd/lease"
	"go.etcd.io/etcd/mvcc"
)

const sumLimit = 5 * time.Minute // The longest that a mirror waits for an answer.

// diverged is an error that requires reseeding.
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

type linkListener struct {
	s                 *EtcdServer
	id, password, run string
	server            *http.Server
	turn              chan struct{} // Held from a request's body to the end of its answer.
	hangUp            func()        // Ends the latest connection.
}

func (s *EtcdServer) openListener(o order) (*linkListener, error) {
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
	d := &linkListener{s: s, id: o.ID, password: o.Password, run: fmt.Sprintf("%x", run)}
	d.turn, d.hangUp = make(chan struct{}, 1), func() {}
	d.server = &http.Server{Handler: d, ConnContext: d.admit, MaxHeaderBytes: 4 << 10,
		ReadHeaderTimeout: 10 * time.Second, WriteTimeout: sumLimit, IdleTimeout: sumLimit}
	s.serveLink(socket, d.server)
	return d, nil
}

// admit ends the connection before. Only the mirror's leader copies, and what a former one has
// left open must not keep out the next.
func (d *linkListener) admit(ctx context.Context, connection net.Conn) context.Context {
	d.hangUp()
	ctx, cancel := context.WithCancel(ctx)
	d.hangUp = func() {
		cancel()
		connection.(*net.TCPConn).SetLinger(0) // Else the kernel keeps what was not sent.
		connection.Close()
	}
	return ctx
}

func (d *linkListener) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	select {
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
	case <-r.Context().Done():
		panic(http.ErrAbortHandler)
	}
	_, password, _ := r.BasicAuth()
	switch {
	case !strings.HasPrefix(r.RemoteAddr, "127.3.0.1:"),
		subtle.ConstantTimeCompare([]byte(password), []byte(d.password)) != 1:
		http.Error(w, "only the link's peer may use this endpoint", http.StatusForbidden)
	case r.URL.Path == "/v1/page":
		jsonHandler(d.s, d.page).ServeHTTP(w, r)
	case r.URL.Path == "/v1/sum":
		jsonHandler(d.s, d.sum).ServeHTTP(w, r)
	default:
		http.NotFound(w, r)
	}
}

// page waits a second for news.
func (d *linkListener) page(ctx context.Context, q question) (any, error) {
	if next := d.s.getAppliedIndex() + 1; d.s.KV().Rev() < q.From.Main {
		select {
		case <-d.s.applyWait.Wait(next):
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
	if err := d.s.linearizableReadNotify(ctx); err != nil {
		return nil, err
	}
	if q.Base == 0 {
		q.Base = d.s.KV().Rev()
	}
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

func (d *linkListener) sum(ctx context.Context, q question) (any, error) {
	r, err := d.s.readRecord(ctx, d.id)
	if err != nil {
		return nil, err
	}
	if q.Base == 0 {
		if q.Base = r.modified; r.Link == "" {
			return nil, diverged("the writer's promotion record is missing: key " + recordKey)
		}
	}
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
		return diverged("the writer has compacted revisions that the mirror has not replicated")
	case mvcc.ErrFutureRev:
		return diverged("the writer was rolled back and is missing revisions that the mirror has")
	}
	return err
}
