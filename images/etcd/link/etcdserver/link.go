// A member's part in a link (SPEC 5.12): its fence, and what the verbs ask over a socket.
//
// Invariant: nothing here changes how Raft's log is applied. A fenced member merely proposes no
// write of a client, and a mirror's data comes by ordinary transactions.

package etcdserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"

	"go.etcd.io/etcd/lease"
	"go.etcd.io/etcd/mvcc"
	"go.uber.org/zap"
)

const (
	fenceFile = "/data/etcd/fenced"
	linkFile  = "/data/etcd/linked"
)

var (
	fenced = &lease.Frozen
	// Clients' writes share it while they are under way, so that the fence can wait for them.
	writing sync.RWMutex
)

// order is `request.link`, with the password.
type order struct {
	ID, Role, Token, Password string
	Epoch                     uint64
	Serves                    bool
}

type object = map[string]any

type link struct {
	s        *EtcdServer
	mu       sync.Mutex // One verb at a time.
	applied  order
	listener *linkListener
	copier   *copier
}

// startLink comes before the first client.
func (s *EtcdServer) startLink() {
	path := os.Getenv("LINK_SOCKET")
	if path == "" {
		return
	}
	_, err := os.Stat(fenceFile)
	fenced.Store(!os.IsNotExist(err))
	_, err = os.Stat(linkFile)
	linked.Store(!os.IsNotExist(err))
	os.Remove(path)
	socket, err := net.Listen("unix", path)
	if err != nil {
		s.getLogger().Warn("links are unavailable: cannot open the control socket", zap.Error(err))
		return
	}
	l, verbs := &link{s: s}, http.NewServeMux()
	verbs.Handle("/apply", l.verb(l.apply))
	verbs.Handle("/seed", l.verb(l.seed))
	verbs.Handle("/status", l.verb(l.status))
	s.serveLink(socket, &http.Server{Handler: verbs})
}

func (l *link) apply(ctx context.Context, o order) (any, error) {
	if o.Token = ""; o == l.applied {
		return false, nil
	}
	l.applied = order{}
	linked.Store(o.Role != "Unlinked")
	if l.listener != nil && (!o.Serves || l.listener.password != o.Password) {
		l.listener.server.Close()
		l.listener = nil
	}
	// A switchover begins with a new epoch, and need not wait for another comparison.
	var trusted string
	if l.copier != nil {
		trusted, l.copier = l.copier.stop(), nil
	}
	writes := o.Role == "Writer" || o.Role == "Unlinked"
	if writes {
		if err := l.s.closeRecord(ctx, o); err != nil {
			if err == errNewerEpoch {
				setFence(true)
			}
			return nil, err
		}
	}
	err := setFence(!writes)
	if err == nil {
		err = noteLinked()
	}
	if err == nil && o.Serves && l.listener == nil {
		l.listener, err = l.s.openListener(o)
	}
	if err != nil {
		return nil, err
	}
	if o.Role == "Mirror" {
		l.copier = l.s.startCopier(o, trusted)
	}
	l.applied = o
	return true, nil
}

func (l *link) seed(ctx context.Context, o order) (any, error) {
	if o.Role != "Seeding" || !l.hasApplied(o) {
		return nil, errors.New("this member is not fenced for seeding yet")
	}
	old, err := l.s.readRecord(ctx, o.ID)
	if err != nil {
		return nil, err
	}
	if old.Epoch == o.Epoch && old.isOpen() && old.Base == 0 && old.isLastWrite() {
		return false, nil
	}
	return true, l.s.resetMirror(ctx, o, old)
}

func (l *link) status(ctx context.Context, o order) (any, error) {
	switch {
	case !l.hasApplied(o):
		return nil, errors.New("this member has not applied its link role yet")
	case o.Role == "Mirror" && l.s.isLeader():
		return l.copier.status(o.Token), nil
	case o.Role == "Fenced", o.Role == "Writer" && !o.Serves:
		now, err := l.s.readRecord(ctx, o.ID)
		if err != nil || o.Serves {
			return object{"token": fmt.Sprint(now.head)}, err
		}
		all, err := l.s.KV().Range([]byte{0}, []byte{}, mvcc.RangeOptions{Limit: 2})
		if err != nil {
			return nil, err
		}
		isOwn := len(all.KVs) == 1 && string(all.KVs[0].Key) == recordKey
		return object{"empty": len(all.KVs) == 0 || isOwn}, nil
	}
	return object{}, nil
}

func (l *link) hasApplied(o order) bool {
	return o.ID == l.applied.ID && o.Epoch == l.applied.Epoch && o.Role == l.applied.Role
}

func (l *link) verb(work func(context.Context, order) (any, error)) http.Handler {
	return jsonHandler(l.s, func(ctx context.Context, o order) (any, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if ctx.Err() != nil { // Its verb has ended, and may have been overtaken.
			return nil, ctx.Err()
		}
		return work(ctx, o)
	})
}

// setFence leaves the file for `role`, and for the next start.
func setFence(isUp bool) error {
	if isUp {
		writing.Lock()
		fenced.Store(true)
		writing.Unlock()
		return os.WriteFile(fenceFile, nil, 0o660)
	}
	err := os.RemoveAll(fenceFile)
	if err == nil {
		fenced.Store(false)
	}
	return err
}

// noteLinked is for the next start, when clients come before `link-apply`.
func noteLinked() error {
	if linked.Load() {
		return os.WriteFile(linkFile, nil, 0o660)
	}
	return os.RemoveAll(linkFile)
}

func (s *EtcdServer) serveLink(socket net.Listener, server *http.Server) {
	server.BaseContext = func(net.Listener) context.Context { return s.ctx }
	go server.Serve(socket)
}

// jsonHandler does the work so that etcd does not close its store meanwhile.
func jsonHandler[Q any](s *EtcdServer, work func(context.Context, Q) (any, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var asked Q
		var result any
		body, err := io.ReadAll(io.LimitReader(r.Body, 1<<16))
		if err == nil {
			err = json.Unmarshal(body, &asked)
		}
		if err == nil {
			done := make(chan error, 1)
			s.goAttach(func() {
				var err error
				result, err = work(r.Context(), asked)
				done <- err
			})
			select {
			case err = <-done:
			case <-s.stopping:
				err = ErrStopped
			}
		}
		if err == nil {
			json.NewEncoder(w).Encode(result)
		} else if _, is := err.(diverged); is {
			http.Error(w, err.Error(), http.StatusConflict)
		} else {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
}
