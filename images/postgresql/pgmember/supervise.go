// Replaces the first server of a start with a primary, without the agent noticing an exit. This
// preserves unlogged tables (unlogged.go) and lowers limits (limits.go).

package main

import (
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

// resumeFile asks supervise to start a primary when the first server has stopped.
const resumeFile = "resume"

// requestResume stops the first server so that supervise replaces it with a primary.
func requestResume(first server) error {
	if err := touch(inRunDir(resumeFile)); err != nil {
		return err
	}
	first.postmaster.signal(syscall.SIGINT)
	return nil
}

// supervise runs the standby whose command follows on the command line, and forwards stop signals.
// It starts a primary only if promote stopped the first server and the agent did not.
func supervise(request) error {
	stops := make(chan os.Signal, 4)
	signal.Notify(stops, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM)
	command := os.Args[2:]
	wasStopped, err := runServer(command, stops)
	if err != nil || wasStopped || !exists(inRunDir(resumeFile)) {
		return err
	}
	if liveData().isStandby() {
		if err := restoreCleanShutdown(); err != nil {
			return err
		}
	}
	if exists(inRunDir(lowerLimitsFile)) {
		if hasRun, err := runWithLowerLimits(command, stops); hasRun || err != nil {
			return err
		}
	}
	signal.Stop(stops) // From here on a signal ends this process.
	program, err := exec.LookPath(command[0])
	if err != nil || len(stops) > 0 {
		return err
	}
	return syscall.Exec(program, command, os.Environ())
}

// runServer runs command until it exits, unless a stop signal has already arrived.
func runServer(command []string, stops chan os.Signal) (wasStopped bool, err error) {
	if len(stops) > 0 {
		return true, nil
	}
	postgres := exec.Command(command[0], command[1:]...)
	postgres.Stdout, postgres.Stderr = os.Stdout, os.Stderr
	if err := postgres.Start(); err != nil {
		return false, err
	}
	exited := make(chan error)
	go func() { exited <- postgres.Wait() }()
	for {
		select {
		case stop := <-stops:
			wasStopped = true
			_ = postgres.Process.Signal(stop)
		case err := <-exited:
			return wasStopped || len(stops) > 0, err
		}
	}
}
