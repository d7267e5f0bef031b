// The one key in which a mirror notes how far it is.
//
// Invariant: the link changes keys only together with it, and only if it is still as it was read.
// So a deposed leader, or a member that has not heard of a new role, changes none.

package etcdserver

import (
	"context"
	"encoding/json"
	"errors"

	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"go.etcd.io/etcd/mvcc"
)

const recordKey = "backlot.dev/link"

var errNewerEpoch = errors.New("other members have a newer epoch of the link")

type record struct {
	Link     string
	Epoch    uint64
	IsClosed bool       // The mirror has become the writer, at the revision of this key.
	Base     int64      // The peer's revision of which the first copy is made; 0 before.
	Next     mvcc.Place // The first of the peer's changes that is missing.
	Expected int64      // The revision that this key gets, unless somebody else has written.

	modified, head int64 // Revisions of the key and of the store, when it was read.
}

func (r record) isOpen() bool      { return r.Link != "" && !r.IsClosed }
func (r record) isLastWrite() bool { return r.Expected == r.head }
func (r record) isWhole() bool     { return r.Next.Main > r.Base }

// readRecord needs a quorum. The record of another link is as none.
func (s *EtcdServer) readRecord(ctx context.Context, id string) (r record, err error) {
	if err := s.linearizableReadNotify(ctx); err != nil {
		return r, err
	}
	found, err := s.KV().Range([]byte(recordKey), nil, mvcc.RangeOptions{})
	if err != nil {
		return r, err
	}
	for _, it := range found.KVs {
		if json.Unmarshal(it.Value, &r) != nil || r.Link != id {
			r = record{}
		}
		r.modified = it.ModRevision
	}
	r.head = found.Rev
	return r, nil
}

// closeRecord ends the copying on all members, before this one lets clients write.
func (s *EtcdServer) closeRecord(ctx context.Context, o order) error {
	r, err := s.readRecord(ctx, o.ID)
	switch {
	case err != nil || r.Link == "":
		return err
	case o.Role == "Unlinked":
		return s.commitIf(ctx, r, deleteOp(recordKey, ""))
	case r.IsClosed:
		return nil
	}
	r.IsClosed = true
	return s.writeRecord(ctx, o, r)
}

// resetMirror deletes all other keys. They stay in the history.
func (s *EtcdServer) resetMirror(ctx context.Context, o order, r record) error {
	r.IsClosed, r.Base, r.Next = false, 0, mvcc.Place{}
	return s.writeRecord(ctx, o, r, deleteOp("\x00", recordKey), deleteOp(recordKey+"\x00", "\x00"))
}

func (s *EtcdServer) writeRecord(ctx context.Context, o order, r record, ops ...operation) error {
	if r.Epoch > o.Epoch {
		return errNewerEpoch
	}
	r.Link, r.Epoch, r.Expected = o.ID, o.Epoch, r.head+1
	value, _ := json.Marshal(r)
	return s.commitIf(ctx, r, append(ops, putOp(recordKey, value, 0))...)
}

func (s *EtcdServer) commitIf(ctx context.Context, r record, ops ...operation) error {
	same := &pb.Compare{Key: []byte(recordKey), Target: pb.Compare_MOD, Result: pb.Compare_EQUAL,
		TargetUnion: &pb.Compare_ModRevision{ModRevision: r.modified}}
	txn := &pb.TxnRequest{Compare: []*pb.Compare{same}, Success: ops}
	result, err := s.proposeOwn(ctx, pb.InternalRaftRequest{Txn: txn})
	if err == nil && !result.(*pb.TxnResponse).Succeeded {
		return errors.New("another member updated the link concurrently")
	}
	return err
}

// byLink marks a request that is root's, and passes the fence and the limits for clients.
type byLink struct{}

func (s *EtcdServer) proposeOwn(ctx context.Context, r pb.InternalRaftRequest) (any, error) {
	return s.raftRequestOnce(context.WithValue(ctx, byLink{}, true), r)
}

type operation = *pb.RequestOp

func putOp(key string, value []byte, lease int64) operation {
	put := &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func deleteOp(key, end string) operation {
	keys := &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: keys}}
}
