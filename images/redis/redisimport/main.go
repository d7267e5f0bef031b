// redisimport imports the data of another server (Database Image Standard 5.14, ../README.md).
//
// It prints the verb's output on standard output, or an error on standard error.
//
// Invariants:
//   - Keys are changed only by the holder of the lock file, and only in the phase `copying`.
//   - The source supplies arguments, but never commands or serialized values.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
)

const (
	exitRefused = 22
	exitFailed  = 31
)

type output struct {
	Message    string   `json:"message,omitempty"`
	Blockers   []string `json:"blockers,omitempty"`
	Warnings   []string `json:"warnings,omitempty"`
	Copied     bool     `json:"copied,omitempty"`
	DoneBytes  int64    `json:"doneBytes,omitempty"`
	TotalBytes int64    `json:"totalBytes,omitempty"`
	Lag        *int64   `json:"lag,omitempty"`
	// The run ID of the server that the worker follows. It is not part of the verb's output.
	SourceRun string `json:"sourceRun,omitempty"`
}

// refusal is an error that a retry does not resolve.
type refusal struct{ error }

func refuse(message string) error { return refusal{errors.New(message)} }

// blocker is an error that persists until the user changes the source or the Database.
type blocker struct{ error }

func block(format string, values ...any) error { return blocker{fmt.Errorf(format, values...)} }

func param(name string) string { return os.Getenv("DB_PARAM_" + name) }

func isLive() bool { return param("LIVE") == "true" }

func run(step string) (output, error) {
	if step == "cleanup" {
		return output{}, stopWorker()
	}
	target, err := connectTarget()
	if err != nil {
		return output{}, err
	}
	current, err := readState(target)
	switch {
	case err != nil:
		return output{}, err
	case step == "open":
		return output{}, open(target, current)
	case current.Phase == opened:
		return output{}, refuse("the import has already completed. Create another Database")
	case step == "check":
		return check(target), nil
	}
	if err := beginCopying(target, current); err != nil {
		return output{}, err
	}
	if step == "sync" {
		recordReplicas(target)
	}
	switch {
	case step == "sync" && isLive():
		return askWorker(step, nil)
	case step == "sync":
		return output{Copied: true, Message: "The data is copied in the cutover"}, stopWorker()
	case step == "compare":
		return output{}, compare(target)
	case step == "finalize":
		return output{}, finalize(target)
	}
	return output{}, refuse("unknown import step " + step)
}

func main() {
	// The source chooses the size of its replies. The OOM killer should spare the engine.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
	if len(os.Args) > 1 && os.Args[1] == "worker" {
		runWorker()
		return
	}
	result, err := run(param("STEP"))
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(result)
	}
	if err != nil {
		fmt.Fprint(os.Stderr, err)
		if errors.As(err, &refusal{}) {
			os.Exit(exitRefused)
		}
		os.Exit(exitFailed)
	}
}
