package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	lockPath        = "/run/db/import-worker.lock"
	startPath       = "/run/db/import-worker.start"
	environmentPath = "/run/db/import-worker.env"
	// A cancelled import gets no further call, so the worker exits after this time without one.
	idleTimeout = 2 * time.Minute
	// A new copy would only load the source and hit the same blocker.
	blockerBackoff = time.Minute
	minPause       = 250 * time.Millisecond
	maxPause       = 2 * time.Second
)

// lockFile stays open, because closing any descriptor of the file would release the lock.
var lockFile, lockErr = os.OpenFile(lockPath, os.O_CREATE|os.O_RDWR, 0o600)

func setLock(kind int16) error {
	return syscall.FcntlFlock(lockFile.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: kind})
}

// stopWorker kills the holder of the lock file, and takes the lock.
func stopWorker() error {
	for lockErr == nil && setLock(syscall.F_WRLCK) != nil {
		holder := syscall.Flock_t{Type: syscall.F_WRLCK}
		if err := syscall.FcntlFlock(lockFile.Fd(), syscall.F_GETLK, &holder); err != nil {
			return err
		}
		if holder.Type != syscall.F_UNLCK && holder.Pid > 0 {
			_ = syscall.Kill(int(holder.Pid), syscall.SIGKILL) // It may have exited.
		}
		time.Sleep(10 * time.Millisecond)
	}
	return lockErr
}

func socketPath() string { return "/run/db/import-" + param("ID") + ".sock" }

// startWorker has db/lib/import-worker start the process, because a verb's children end with it.
func startWorker() (net.Conn, error) {
	if err := stopWorker(); err != nil {
		return nil, err
	}
	environment := []byte(strings.Join(os.Environ(), "\x00"))
	err := errors.Join(os.WriteFile(environmentPath, environment, 0o600), setLock(syscall.F_UNLCK))
	if err != nil {
		return nil, err
	}
	for began := time.Now(); time.Since(began) < timeout; time.Sleep(20 * time.Millisecond) {
		if conn, err := net.Dial("unix", socketPath()); err == nil {
			return conn, nil
		}
		// The pipe has a reader only while no worker runs.
		if pipe, err := os.OpenFile(startPath, os.O_WRONLY|syscall.O_NONBLOCK, 0); err == nil {
			fmt.Fprintln(pipe)
			pipe.Close()
		}
	}
	return nil, errors.New("the import's worker does not start. Check the leader's log")
}

// listen takes the lock file, and the parameters of the call that has started the worker.
func listen() (net.Listener, error) {
	if err := setLock(syscall.F_WRLCK); err != nil {
		return nil, err
	}
	environment, err := os.ReadFile(environmentPath)
	if err != nil {
		return nil, err
	}
	for name, value := range splitFields(string(environment), "\x00", "=") {
		os.Setenv(name, value)
	}
	_ = os.Remove(socketPath())
	return net.Listen("unix", socketPath())
}

type response struct {
	Output  output
	IsFinal bool
	Error   string
}

// askWorker runs a step in this attempt's worker, which it starts if necessary.
func askWorker(step string, report func(output) error) (output, error) {
	conn, err := net.Dial("unix", socketPath())
	if err != nil {
		conn, err = startWorker()
	}
	if err != nil {
		return output{}, err
	}
	defer conn.Close()
	decoder := json.NewDecoder(conn)
	for err = json.NewEncoder(conn).Encode(step); err == nil; {
		var it response
		_ = conn.SetDeadline(time.Now().Add(timeout))
		switch err = decoder.Decode(&it); {
		case err != nil:
			err = fmt.Errorf("the copy was interrupted (%w). Check the memory limit", err)
		case it.Error != "":
			err = errors.New(it.Error)
		case it.IsFinal:
			return it.Output, nil
		default:
			err = report(it.Output)
		}
	}
	return output{}, err
}

type job struct {
	step   string
	caller context.Context
	done   chan struct{}
}

// worker runs a live import between the calls, because changes are tracked per connection.
type worker struct {
	jobs     chan job
	progress atomic.Pointer[output]
	// All changes before this time have been copied. Nil during the initial copy.
	currentAt atomic.Pointer[time.Time]
	idle      *time.Timer

	failed  chan struct{} // closed after err and retryAt are set
	err     error
	retryAt time.Time
}

func runWorker() {
	listener, err := listen()
	if err != nil {
		fmt.Fprintln(os.Stderr, "cannot start the import's worker:", err)
		return
	}
	w := &worker{jobs: make(chan job), failed: make(chan struct{})}
	w.idle = time.AfterFunc(idleTimeout, func() { os.Exit(0) })
	w.progress.Store(&output{Message: "Starting the copy"})
	go func() {
		if w.err = w.replicate(); errors.As(w.err, &blocker{}) {
			w.retryAt = time.Now().Add(blockerBackoff)
		}
		close(w.failed)
	}()
	for {
		conn, err := listener.Accept()
		if err != nil || !w.serve(conn) {
			return
		}
	}
}

// serve responds to one call, and reports whether the worker should continue.
func (w *worker) serve(conn net.Conn) bool {
	defer conn.Close()
	w.idle.Stop()
	defer w.idle.Reset(idleTimeout)
	caller, cancel := context.WithCancel(context.Background())
	defer cancel()
	request := job{caller: caller, done: make(chan struct{})}
	if json.NewDecoder(conn).Decode(&request.step) != nil {
		return true
	}
	encoder, jobs := json.NewEncoder(conn), w.jobs
	for {
		isFinal := request.step == "sync"
		select {
		case jobs <- request:
			jobs = nil
			continue
		case <-w.failed:
			_ = encoder.Encode(response{Error: w.err.Error()})
			return time.Now().Before(w.retryAt)
		case <-request.done:
			isFinal = true
		case <-time.After(time.Second):
		}
		status := *w.progress.Load()
		if at := w.currentAt.Load(); at != nil && request.step == "sync" {
			lag := int64(time.Since(*at).Seconds())
			status = output{Copied: true, Lag: &lag}
		}
		if !isFinal || request.step != "finalize" {
			status.SourceRun = ""
		}
		if encoder.Encode(response{Output: status, IsFinal: isFinal}) != nil || isFinal {
			return true
		}
	}
}

// replicate copies the data, and then follows changes and runs jobs until an error occurs.
func (w *worker) replicate() error {
	background := job{caller: context.Background()}
	current, isCompared := background, false
	c := &copier{report: func(progress output) error {
		w.progress.Store(&progress)
		return current.caller.Err()
	}}
	defer c.changes.stop()
	if err := c.copyAll(); err != nil {
		return err
	}
	for {
		if current.step == "compare" || current.step == "finalize" && !isCompared {
			err := c.compareAll()
			if isCompared = err == nil; errors.Is(err, context.Canceled) {
				current = background
			} else if err != nil {
				return err
			}
		}
		w.progress.Store(&output{Message: "Copying changes", SourceRun: c.sourceInfo["run_id"]})
		began, action := time.Now(), c.copyKeys
		if current.step == "finalize" {
			action = c.copyAndCompareKeys
		}
		if err := c.catchUp(action); err != nil {
			return err
		}
		w.currentAt.Store(&began)
		nextRound := time.After(min(maxPause, max(minPause, time.Since(began))))
		if current.step == "finalize" {
			nextRound = nil // The result must not change until another call invalidates it.
		}
		if current.done != nil {
			close(current.done)
		}
		select {
		case current = <-w.jobs:
		case <-nextRound:
			current = background
		}
	}
}
