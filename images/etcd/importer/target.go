package main

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
)

const (
	targetURL  = "http://127.0.0.1:2379"
	firstKey   = "\x00"
	stateKey   = "\x00backlot-import"
	openedRole = "backlot:import:opened"

	maxResponseBytes = 32 << 20
	revisionWriters  = 64
)

// Each request gets its timeout from limitDuration.
var ctx = context.Background()

func limitDuration(parent context.Context, method string, request, reply any,
	connection *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	limited, cancel := context.WithTimeout(parent, requestTimeout)
	defer cancel()
	// Report connection errors instead of waiting for the timeout.
	options = append(slices.Clip(options), grpc.WaitForReady(false))
	return invoke(limited, method, request, reply, connection, options...)
}

// connect uses only this endpoint, and never the addresses that the server advertises.
func connect(url string, config etcd.Config) (*etcd.Client, error) {
	config.Endpoints, config.Logger, config.MaxUnaryRetries = []string{url}, zap.NewNop(), 3
	config.MaxCallSendMsgSize, config.MaxCallRecvMsgSize = maxResponseBytes, maxResponseBytes
	config.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(limitDuration)}
	return etcd.New(config)
}

type target struct {
	*etcd.Client
	// state is the value of the state key that this call last read or wrote.
	state string
}

// connectTarget tries each version of the password, because a rotation may be in progress.
func connectTarget() (database, error) {
	for _, version := range []string{"current", "next", "previous"} {
		password, err := readSecret("root/" + version)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		client, err := connect(targetURL, etcd.Config{Username: "root", Password: password})
		if !errors.Is(err, rpctypes.ErrAuthFailed) {
			return &target{Client: client}, err
		}
	}
	return nil, rpctypes.ErrAuthFailed
}

// write commits the operations unless another call has changed the state key.
func (t *target) write(operations ...etcd.Op) error {
	isUnchanged := etcd.Compare(etcd.Value(stateKey), "=", t.state)
	if t.state == "" {
		isUnchanged = etcd.Compare(etcd.Version(stateKey), "=", 0)
	}
	response, err := t.Txn(ctx).If(isUnchanged).Then(operations...).Commit()
	if err == nil && !response.Succeeded {
		return errSuperseded
	}
	return err
}

func (t *target) readState() (string, error) {
	response, err := t.Get(ctx, stateKey)
	if err == nil && len(response.Kvs) > 0 {
		t.state = string(response.Kvs[0].Value)
	}
	return t.state, err
}

func (t *target) writeState(state string) error {
	operation := etcd.OpPut(stateKey, state)
	if state == "" {
		operation = etcd.OpDelete(stateKey)
	}
	if err := t.write(operation); err != nil {
		return err
	}
	t.state = state
	return nil
}

func (t *target) isEmpty() (bool, error) {
	count, _, err := countKeys(t.Client)
	return count == 0, err
}

func (t *target) isOpened() (bool, error) {
	response, err := t.RoleList(ctx)
	return err == nil && slices.Contains(response.Roles, openedRole), err
}

func (t *target) markOpened() error {
	if _, err := t.RoleAdd(ctx, openedRole); !errors.Is(err, rpctypes.ErrRoleAlreadyExist) {
		return err
	}
	return nil
}

// clear deletes an earlier copy, and makes its space reusable. Its leases expire by themselves.
func (t *target) clear() error {
	err := t.write(etcd.OpDelete(firstKey, etcd.WithRange(stateKey)),
		etcd.OpDelete(stateKey+"\x00", etcd.WithFromKey()))
	if err != nil {
		return err
	}
	return t.compact()
}

// compact discards the history up to the last revision at which this call owned the import.
func (t *target) compact() error {
	_, revision, err := countKeys(t.Client)
	if err == nil {
		err = t.write()
	}
	if err == nil {
		_, err = t.Compact(ctx, revision)
	}
	if errors.Is(err, rpctypes.ErrCompacted) {
		return nil
	}
	return err
}

// advanceRevision makes the revision exceed a minimum. A running etcd can do that only by writes.
func (t *target) advanceRevision(minimum int64) error {
	_, revision, err := countKeys(t.Client)
	if err != nil {
		return err
	}
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(revisionWriters)
	for ; revision <= minimum && running.Err() == nil; revision++ {
		group.Go(func() error { return t.write(etcd.OpPut(stateKey, t.state)) })
	}
	return group.Wait()
}
