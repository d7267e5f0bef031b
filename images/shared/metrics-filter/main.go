// Command metrics-filter runs a Prometheus exporter, and serves only its metrics to the network.
//
//	metrics-filter LISTEN UPSTREAM EXPORTER [ARGUMENT…]
//
// The metrics port needs no authentication. Many exporters also have a path, such as /probe or
// /scrape, at which they connect to any address that the caller names, with the member's identity.
// They also query the database for each request, so a burst of requests can exhaust its memory.
//
// UPSTREAM is the loopback address on which the exporter listens, or the path of a Unix socket that
// it receives by socket activation (see sd_listen_fds(3)). A port forward cannot reach a socket.
// The command exits when the exporter does.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"
)

const (
	maxConnections = 128
	maxHeaderBytes = 8 << 10
	// The time in which a client must send its request, and then read the response.
	clientTimeout = 10 * time.Second
	scrapeTimeout = time.Minute
	// The shortest pause between two scrapes of the exporter.
	scrapePause = time.Second
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 {
		log.Fatal("usage: metrics-filter LISTEN UPSTREAM EXPORTER [ARGUMENT…]")
	}
	listen, upstream, command := os.Args[1], os.Args[2], os.Args[3:]
	network, exporter := "tcp", exec.Command(command[0], command[1:]...)
	if filepath.IsAbs(upstream) {
		network, exporter = "unix", withSocket(upstream, command)
	}
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		log.Fatalf("cannot serve metrics: %v", err)
	}
	go func() { log.Fatalf("cannot serve metrics: %v", serve(listener, network, upstream)) }()

	// The kernel sends the signal when the thread that started the exporter ends.
	runtime.LockOSThread()
	exporter.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	exporter.Stdout, exporter.Stderr = os.Stdout, os.Stderr
	log.Fatalf("the metrics exporter stopped: %v", exporter.Run())
}

// withSocket returns a command that receives a new listening socket at path.
func withSocket(path string, command []string) *exec.Cmd {
	os.Remove(path) // left by an earlier exporter
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		log.Fatalf("cannot create the metrics exporter's socket: %v", err)
	}
	socket, err := listener.File()
	if err != nil {
		log.Fatalf("cannot pass the socket to the metrics exporter: %v", err)
	}
	script := `LISTEN_FDS=1 LISTEN_PID=$$ exec "$@"`
	exporter := exec.Command("sh", append([]string{"-c", script, "sh"}, command...)...)
	exporter.ExtraFiles = []*os.File{socket}
	return exporter
}

// serve responds to GET /metrics with the exporter's metrics, and to all other paths with 404.
// No part of a request reaches the exporter.
func serve(listener net.Listener, network, upstream string) error {
	exporter := scraper{client: http.Client{
		Timeout: scrapeTimeout,
		Transport: &http.Transport{
			DisableCompression: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, upstream)
			},
		},
	}}
	filter := func(response http.ResponseWriter, request *http.Request) {
		if request.Method != http.MethodGet || request.URL.Path != "/metrics" {
			http.NotFound(response, request)
			return
		}
		metrics, err := exporter.current()
		http.NewResponseController(response).SetWriteDeadline(time.Now().Add(clientTimeout))
		if err != nil {
			http.Error(response, err.Error(), http.StatusBadGateway)
			return
		}
		response.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		response.Write(metrics)
	}
	slots := make(chan struct{}, maxConnections)
	server := http.Server{
		Handler:        http.HandlerFunc(filter),
		MaxHeaderBytes: maxHeaderBytes,
		ReadTimeout:    clientTimeout,
		// The server reports a new connection before it accepts the next one.
		ConnState: func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				slots <- struct{}{}
			case http.StateClosed:
				<-slots
			}
		},
	}
	server.SetKeepAlivesEnabled(false)
	return server.Serve(listener)
}

// A scraper reads the exporter once for all clients that are waiting.
type scraper struct {
	client       http.Client
	mutex        sync.Mutex
	began, ended time.Time
	metrics      []byte
	err          error
}

// current returns the result of a scrape that began after the call.
func (s *scraper) current() ([]byte, error) {
	requested := time.Now()
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.began.Before(requested) {
		time.Sleep(time.Until(s.ended.Add(scrapePause)))
		s.began = time.Now()
		s.metrics, s.err = s.scrape()
		s.ended = time.Now()
	}
	return s.metrics, s.err
}

func (s *scraper) scrape() ([]byte, error) {
	response, err := s.client.Get("http://exporter/metrics")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the metrics exporter responded with %s", response.Status)
	}
	return io.ReadAll(response.Body)
}
