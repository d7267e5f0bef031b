// The steps of an offline import into a key-value store (Database Image Standard 5.14).
//
// Invariants:
//   - The state key is created only in an empty store, and data is deleted only while it exists.
//   - A call writes keys only while the state key is unchanged, so the next call fences it.
//   - `open` replaces the state key with a marker that clients cannot see.
package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
)

const (
	exitRefused = 22
	exitFailed  = 31

	stateOpening = "opening"
	// quietPeriod is the minimum time for which the source is observed for writes.
	quietPeriod    = 2 * time.Second
	requestTimeout = 30 * time.Second
)

var (
	errSuperseded = errors.New("another call has taken over the import. Repeat the cutover")
	errOpened     = refusal{errors.New("the import has completed, and clients use the Database")}
	errNotEmpty   = refusal{errors.New("the Database has data. Import into a new Database")}
	errCopyLost   = refusal{errors.New("this cutover has no complete copy. Repeat the cutover")}
)

// refusal is an error that a retry does not resolve.
type refusal struct{ error }

// database is the target of the import. Each engine provides it through connectTarget.
type database interface {
	// readState returns the value of the state key, or "" if it does not exist.
	readState() (string, error)
	// writeState fails if another call has changed the state key. "" deletes the key.
	writeState(state string) error
	isEmpty() (bool, error)
	isOpened() (bool, error)
	markOpened() error
	// inspectSource adds warnings to the report, and returns what prevents the import.
	inspectSource(report *output) error
	// copySource replaces the data, compares it, and fails if the source has changed meanwhile.
	copySource() error
}

type output struct {
	Message    string   `json:"message,omitempty"`
	Blockers   []string `json:"blockers,omitempty"`
	Warnings   []string `json:"warnings,omitempty"`
	Copied     bool     `json:"copied,omitempty"`
	DoneBytes  int64    `json:"doneBytes,omitempty"`
	TotalBytes int64    `json:"totalBytes,omitempty"`
}

func (o *output) warn(format string, values ...any) {
	o.Warnings = append(o.Warnings, fmt.Sprintf(format, values...))
}

// reportProgress publishes an intermediate output. The agent ignores an incomplete file.
func reportProgress(progress output) {
	text, _ := json.Marshal(progress)
	_ = os.WriteFile(param("PROGRESS_FILE"), text, 0o600)
}

func sourceChanged(object string) error {
	return fmt.Errorf("the source is still receiving writes: %s changed. Stop all applications, "+
		"and repeat the cutover", object)
}

func stateCopied() string { return "copied " + param("ID") + " " + param("CUTOVER") }

func requireClosed(db database) error {
	isOpened, err := db.isOpened()
	if isOpened {
		return errOpened
	}
	return err
}

// requireUnused fails unless all data, if there is any, belongs to an unfinished import.
func requireUnused(db database, state string) error {
	if state == stateOpening {
		return errOpened
	}
	if err := requireClosed(db); err != nil || state != "" {
		return err
	}
	isEmpty, err := db.isEmpty()
	if err == nil && !isEmpty {
		return errNotEmpty
	}
	return err
}

func finalize(db database) error {
	if err := db.writeState("copying " + rand.Text()); err != nil {
		return err
	}
	// The state key is also absent if a whole import has completed since it was read.
	if err := requireClosed(db); err != nil {
		return err
	}
	if err := db.copySource(); err != nil {
		return err
	}
	return db.writeState(stateCopied())
}

func open(db database, state string) error {
	if state != stateCopied() && state != stateOpening {
		isOpened, err := db.isOpened()
		if err == nil && !isOpened {
			return errCopyLost
		}
		return err
	}
	if err := db.writeState(stateOpening); err != nil {
		return err
	}
	if err := db.markOpened(); err != nil {
		return err
	}
	return db.writeState("")
}

func run(step string, report *output) error {
	if step == "cleanup" {
		return nil // The import creates nothing at the source.
	}
	db, err := connectTarget()
	if err != nil {
		return fmt.Errorf("cannot connect to the Database: %w", err)
	}
	state, err := db.readState()
	if err != nil {
		return fmt.Errorf("cannot read the state of the import: %w", err)
	}
	if step == "open" {
		return open(db, state)
	}
	if err := requireUnused(db, state); err != nil {
		return err
	}
	switch step {
	case "check":
		if err := db.inspectSource(report); err != nil {
			report.Blockers = strings.Split(err.Error(), "\n")
		}
		return nil
	case "sync":
		report.Copied, report.Message = true, "the data is copied during the cutover"
		return nil
	case "compare": // Finds new blockers before the downtime begins.
		return db.inspectSource(&output{})
	case "finalize":
		return finalize(db)
	}
	return refusal{fmt.Errorf("unknown import step %q", step)}
}

// main prints the verb's output on standard output, or an error on standard error.
func main() {
	// If memory runs out, the kernel must select this process instead of the server.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
	var report output
	err := run(param("STEP"), &report)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(report)
	}
	if err != nil {
		fmt.Fprint(os.Stderr, strings.ToValidUTF8(err.Error(), "?"))
		if errors.As(err, &refusal{}) {
			os.Exit(exitRefused)
		}
		os.Exit(exitFailed)
	}
}
