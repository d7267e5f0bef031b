package main

import (
	"strings"
	"syscall"
	"time"
)

// wasLeaderFile exists while the write Service may still lead to this pod.
const wasLeaderFile = "was-leader"

// evictClients runs beside a former leader. Once another member leads, it terminates the sessions
// that may have come through the write Service. On a standby they would read stale data and hold
// advisory locks that the leader also grants. It cannot distinguish them from intended readers.
func evictClients(request) error {
	leads := func() bool { return !liveData().isStandby() || leadsAsStandby() }
	for !leads() && upstreamConninfo() == "" {
		time.Sleep(100 * time.Millisecond)
	}
	start := time.Now()
	// The Service normally moves within two seconds.
	for _, second := range []time.Duration{0, 1, 2, 4, 10} {
		time.Sleep(time.Until(start.Add(second * time.Second)))
		srv, _ := liveData().server()
		if leads() {
			return nil
		}
		for _, child := range srv.children {
			if clientTitle.MatchString(child.title) && !strings.HasPrefix(child.title, "walsender ") {
				child.signal(syscall.SIGTERM)
			}
		}
	}
	return removeAll(inRunDir(wasLeaderFile))
}
