// Command exporter serves the metrics of Percona's mongodb_exporter. Percona's own command accepts
// a password only in its arguments or environment, where the image standard forbids secrets.
package main

import (
	"log"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/percona/mongodb_exporter/exporter"
)

func main() {
	key, err := os.ReadFile("/run/db/keyfile")
	if err != nil {
		log.Fatalf("the metrics exporter cannot read the key file: %v", err)
	}
	uri := url.URL{
		Scheme:   "mongodb",
		User:     url.UserPassword("__system", strings.TrimSpace(string(key))),
		Host:     "127.0.0.1:27017",
		Path:     "/",
		RawQuery: "authSource=local",
	}
	if stage := os.Getenv("STAGE"); stage == "Preferred" || stage == "Required" {
		uri.RawQuery += "&tls=true&tlsInsecure=true" // certificates do not cover 127.0.0.1
	}
	errorsOnly := &slog.HandlerOptions{Level: slog.LevelError}
	metrics := exporter.New(&exporter.Opts{
		URI:                    uri.String(),
		DirectConnect:          true,
		GlobalConnPool:         true,
		ConnectTimeoutMS:       3000,
		TimeoutOffset:          1,
		CompatibleMode:         true, // adds the replication lag and the oplog's time range
		EnableDiagnosticData:   true,
		EnableReplicasetStatus: true,
		EnableFCV:              true,
		DisableDefaultRegistry: true,
		Logger:                 slog.New(slog.NewTextHandler(os.Stderr, errorsOnly)),
	})
	// The port needs no authentication, so clients cannot select other collectors by query, and
	// scrapes run one at a time.
	handler, turn := metrics.Handler(), make(chan struct{}, 1)
	// The default mux has Go's profiler, which the exporter imports.
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(response http.ResponseWriter, request *http.Request) {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
			request.URL.RawQuery = ""
			handler.ServeHTTP(response, request)
		case <-request.Context().Done():
		}
	})
	server := http.Server{
		Addr: ":9216", Handler: mux, ReadTimeout: time.Minute, WriteTimeout: time.Minute,
		MaxHeaderBytes: 8 << 10,
	}
	log.Fatalf("the metrics exporter stopped: %v", server.ListenAndServe())
}
