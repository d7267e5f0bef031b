// Reserved disk space.
//
// A promotion copies a WAL segment to the new timeline, and every restart of a leader is a
// promotion. Without a reserve, a server whose tables fill the volume could not start to drop them.

package main

import (
	"crypto/rand"
	"io"
	"os"
	"strings"
	"syscall"
)

func ballastPath() string { return onVolume("db.ballast") }

func freeBytes() (int64, error) {
	var volume syscall.Statfs_t
	err := syscall.Statfs(volumeDir, &volume)
	return int64(volume.Bavail) * volume.Bsize, err
}

// createBallast reserves two WAL segments, if four times as much is free.
func createBallast() error {
	if exists(ballastPath()) {
		return nil
	}
	segments := glob(liveData().path("pg_wal", strings.Repeat("[0-9A-F]", 24)))
	if len(segments) == 0 {
		return nil
	}
	segment, err := os.Stat(segments[0])
	if err != nil {
		return err
	}
	size := 2 * segment.Size()
	if free, err := freeBytes(); err != nil || free < 4*size {
		return err
	}
	file, err := os.Create(ballastPath())
	if err != nil {
		return err
	}
	defer file.Close()
	if syscall.Fallocate(int(file.Fd()), 0, 0, size) != nil {
		// NFS before 4.2 has no fallocate.
		_, err = io.CopyN(file, rand.Reader, size)
	}
	return err
}

// releaseBallast frees the reserve if the volume has less free space than that.
func releaseBallast() error {
	ballast, err := os.Stat(ballastPath())
	if err != nil {
		return nil
	}
	if free, err := freeBytes(); err != nil || free >= ballast.Size() {
		return err
	}
	logf("the volume is full, using the reserve; delete data or raise spec.storage.size")
	if err := removeAll(ballastPath()); err != nil {
		return err
	}
	return fsync(volumeDir) // A journaling file system frees the blocks at its next commit.
}
