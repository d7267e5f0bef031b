package main

import (
	"errors"
	"fmt"
	"time"
)

// role reports whether the server accepts writes, and how much WAL it has on disk.
func role(request) (result, error) {
	data := liveData()
	srv, err := data.server()
	if err != nil {
		return result{}, err
	}
	// Read this first: a crashed primary's control file says "in production" on a standby too.
	isStandby := data.isStandby()
	w, err := data.wal()
	if err != nil {
		return result{}, err
	}
	output := object{"role": "follower", "writable": false, "term": w.newestTimeline()}
	var offset lsn
	switch {
	case isStandby:
		offset = standbyOffset(srv)
	case w.state == "in production":
		output["role"], output["writable"] = "leader", true
		offset = flushedOffset()
	}
	if offset != 0 {
		output["position"] = object{"offset": offset, "history": fmt.Sprint(w.newestTimeline())}
	}
	return result{Output: output}, nil
}

// standbyOffset is exact on a fenced standby and a lower bound on one that streams.
func standbyOffset(srv server) lsn {
	isFenced := upstreamConninfo() == ""
	if receiver := srv.receiver(); receiver.pid != 0 && !isFenced {
		if receiver.flushed != 0 {
			return receiver.flushed
		}
		if offset := flushedOffset(); offset != 0 {
			return offset
		}
	}
	if isFenced {
		srv.unblockReplay()
	}
	end, err := livePromotionPoint()
	if errors.Is(err, errReplaying) {
		// A standby that lags slightly catches up sooner than the agent polls again.
		waitUntil(100*time.Millisecond, func() bool {
			end, err = livePromotionPoint()
			return !errors.Is(err, errReplaying)
		})
	}
	return end.lsn
}

// flushedOffset uses the replication protocol, which needs no database and no client connection
// slot. It returns 0 if the server does not respond in time.
func flushedOffset() lsn {
	system, _ := queryOn(2*time.Second, "IDENTIFY_SYSTEM", "replication=true")
	return parseLSN(system["xlogpos"])
}

// livePromotionPoint is the promotion point of the running standby.
func livePromotionPoint() (position, error) {
	srv, err := liveData().server()
	if err != nil {
		return position{}, err
	}
	w, err := liveData().wal()
	if err != nil {
		return position{}, err
	}
	if w.needsHigherLimits() {
		return position{}, errLimitsTooLow
	}
	return w.promotionPoint(srv.startup().segment, parseLSN(readOptional(inRunDir(receivedFile))))
}

// printWALEnd prints the system identifier, the timeline and end of the WAL on disk, the segment
// size and the minimum recovery point. It does not wait for replay or for consistent data.
func printWALEnd(request) error {
	srv, _ := liveData().server() // Its progress only shortens the scan.
	w, err := liveData().wal()
	if err != nil {
		return err
	}
	validUntil := srv.receiver().flushed
	if segment := srv.startup().segment; segment != "" {
		validUntil = latest(validUntil, w.segmentStart(segment))
	}
	end, err := w.endBetween(validUntil.minus(w.segmentSize), noLimit)
	if err != nil {
		return err
	}
	_, err = fmt.Printf("%s %d %d %d %d\n",
		w.systemID, end.timeline, end.lsn, w.segmentSize, w.minRecoveryPoint)
	return err
}
