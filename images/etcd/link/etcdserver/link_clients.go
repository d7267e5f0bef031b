// What clients may not do to a link.

package etcdserver

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/auth"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"google.golang.org/grpc/metadata"
)

var linked atomic.Bool

func (s *EtcdServer) spareLink(ctx context.Context, r *pb.InternalRaftRequest) error {
	if !linked.Load() {
		return nil
	}
	if putsRecord(r.Put, r.Txn) {
		return auth.ErrPermissionDenied
	}
	if r.Compaction != nil {
		_, isClient := metadata.FromIncomingContext(ctx)
		if isClient && r.Header.Username == "" && s.authStore.IsAuthEnabled() {
			return auth.ErrUserEmpty
		}
		time.Sleep(2 * time.Second) // A mirror that is well has passed that revision by then.
	}
	return nil
}

func putsRecord(put *pb.PutRequest, txn *pb.TxnRequest) bool {
	for _, branch := range [][]operation{txn.GetSuccess(), txn.GetFailure()} {
		for _, it := range branch {
			if putsRecord(it.GetRequestPut(), it.GetRequestTxn()) {
				return true
			}
		}
	}
	return string(put.GetKey()) == recordKey
}
