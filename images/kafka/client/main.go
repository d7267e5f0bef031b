// Command kafka-client gives the verbs access to Kafka through the franz-go client library.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	memberKey   = "/run/db/peer.pem"
	localBroker = "127.0.0.1:9094"
	// Long enough for a failover.
	retryTimeout = 2 * time.Minute
	// The engine has most of the container's memory.
	baseMemoryBytes = 32 << 20
)

var background = context.Background()

func main() {
	debug.SetMemoryLimit(baseMemoryBytes)
	commands := map[string]func() error{
		"session": serveSession, "backup": runBackupPart, "restore": runRestorePart,
		"metrics": serveMetrics, "import": runImportStep, "poll": runPoll,
	}
	if len(os.Args) < 2 || commands[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: kafka-client session|backup|restore|metrics|import|poll")
		os.Exit(2)
	}
	if err := commands[os.Args[1]](); err != nil {
		fmt.Fprintln(os.Stderr, err)
		if errors.Is(err, errUnknownFormat) {
			os.Exit(21)
		} else if errors.Is(err, errNoSpace) {
			os.Exit(20)
		} else if errors.Is(err, errRefused) {
			os.Exit(22)
		}
		os.Exit(1)
	}
}

// yieldMemory makes the kernel end this process, not the broker, if the memory is exhausted.
func yieldMemory() {
	os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
}

// memberTLS authenticates both sides with the members' key. Its certificates contain no host names.
func memberTLS() (*tls.Config, error) {
	pem, err := os.ReadFile(memberKey)
	if err != nil {
		return nil, err
	}
	identity, err := tls.X509KeyPair(pem, pem)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	// With TLS 1.2, the broker requires the client to list the curve of the members' key.
	curves := []tls.CurveID{tls.X25519, tls.CurveP256}
	return &tls.Config{
		Certificates:       []tls.Certificate{identity},
		CurvePreferences:   curves,
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: roots})
			return err
		},
	}, nil
}

func newClient(address string, options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(address),
		kgo.ClientID("backlot"),
		kgo.DisableClientMetrics(),
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RequestTimeoutOverhead(25 * time.Second),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	}, options...)...)
}

// newLocalClient connects to the cluster through this member's broker.
func newLocalClient(options ...kgo.Opt) (*kgo.Client, error) {
	config, err := memberTLS()
	if err != nil {
		return nil, err
	}
	return newClient(localBroker, append(options, kgo.DialTLSConfig(config))...)
}

// A permanent error is not retried.
type permanent struct{ error }

// retry repeats an idempotent action until it succeeds or retryTimeout has passed.
func retry(action func() error) error {
	deadline := time.Now().Add(retryTimeout)
	for {
		err := action()
		if _, isPermanent := err.(permanent); isPermanent || err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(500 * time.Millisecond)
	}
}

// Standard input and output carry the backup, so options and results are files.
func readOptions(options any) error {
	content, err := os.ReadFile(os.Getenv("DB_SCRATCH") + "/options.json")
	return errors.Join(err, json.Unmarshal(content, options))
}

func writeResult(result map[string]any) error {
	content, err := json.Marshal(result)
	return errors.Join(err, os.WriteFile(os.Getenv("DB_SCRATCH")+"/summary.json", content, 0o600))
}
