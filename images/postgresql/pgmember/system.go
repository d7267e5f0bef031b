// Files, external programs and waiting.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Tests replace these directories.
var (
	volumeDir = "/data"
	runDir    = "/run/db" // in memory; outlives the engine but not the pod
)

func onVolume(name string) string { return filepath.Join(volumeDir, name) }
func inRunDir(name string) string { return filepath.Join(runDir, name) }

// dataDir is a PostgreSQL data directory.
type dataDir string

func liveData() dataDir { return dataDir(onVolume("db")) }

func (d dataDir) path(names ...string) string {
	return filepath.Join(string(d), filepath.Join(names...))
}

func (d dataDir) isStandby() bool { return exists(d.path("standby.signal")) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// readOptional returns the content of a file, or "" if it cannot be read.
func readOptional(path string) string {
	content, _ := os.ReadFile(path)
	return string(content)
}

// modified returns the modification time of a file, or the zero time if it is missing.
func modified(path string) time.Time {
	info, err := os.Stat(path)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// glob returns the sorted matches of a pattern that is known to be valid.
func glob(pattern string) []string {
	matches, _ := filepath.Glob(pattern)
	return matches
}

func lines(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}

func touch(path string) error { return os.WriteFile(path, nil, 0o600) }

// replaceFile writes a file atomically and durably.
func replaceFile(path, content string) error {
	temporary := path + ".new"
	if err := os.WriteFile(temporary, []byte(content), 0o600); err != nil {
		return err
	}
	if err := fsync(temporary); err != nil {
		return err
	}
	return renameDurably(temporary, path)
}

func renameDurably(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return fsync(filepath.Dir(to))
}

func fsync(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	return file.Sync()
}

func removeAll(paths ...string) error {
	for _, path := range paths {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	return nil
}

// command prepares a program, and returns the buffer for its standard error.
func command(program string, arguments ...string) (*exec.Cmd, *strings.Builder) {
	var stderr strings.Builder
	prepared := exec.Command(program, arguments...)
	prepared.Env = append(os.Environ(), "LC_ALL=C", "PGOPTIONS="+sessionOptions())
	prepared.Stderr = &stderr
	return prepared, &stderr
}

// run returns the standard output of a program, even if it fails. The error quotes standard error.
func run(program string, arguments ...string) (string, error) {
	prepared, stderr := command(program, arguments...)
	stdout, err := prepared.Output()
	if err != nil {
		err = fmt.Errorf("%s (%w)", lastLines(stderr.String()), err)
	}
	return string(stdout), err
}

func lastLines(log string) string {
	const kept = 5
	all := lines(log)
	if len(all) > kept {
		all = all[len(all)-kept:]
	}
	return strings.Join(all, "; ")
}

// runShellHelper calls a function that the shell verbs use as well.
func runShellHelper(call ...string) (string, error) {
	return run("sh", append([]string{"-c", `. /db/lib/postgresql.sh; "$@"`, "sh"}, call...)...)
}

// waitUntil polls a condition, quickly at first, and reports whether it became true in time.
func waitUntil(timeout time.Duration, condition func() bool) bool {
	const shortest, longest = 3 * time.Millisecond, 200 * time.Millisecond
	start := time.Now()
	for !condition() {
		if time.Since(start) >= timeout {
			return false
		}
		pause := shortest + time.Since(start)/16
		if pause > longest {
			pause = longest
		}
		time.Sleep(pause)
	}
	return true
}
