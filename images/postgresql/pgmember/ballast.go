// Reserved disk space.
//
// A promotion copies a WAL segment to the new timeline, and every restart of a leader is a
// promotion. Without a reserve, a server whose tables fill the volume could not start to drop them.

package main

import (
	"crypto/rand"
	"encoding/binary"
	"io"
	"os"
	"sort"
	"strings"
	"syscall"
)

func ballastPath() string { return onVolume("db.ballast") }

func freeBytes() (int64, error) {
	var volume syscall.Statfs_t
	err := syscall.Statfs(volumeDir, &volume)
	return int64(volume.Bavail) * volume.Bsize, err
}

// fileSize returns 0 for a file that does not exist.
func fileSize(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

// reserveSize is that of two WAL segments, or 0 without data.
func reserveSize() int64 {
	segments := glob(liveData().path("pg_wal", strings.Repeat("[0-9A-F]", 24)))
	if len(segments) == 0 {
		return 0
	}
	return 2 * fileSize(segments[0])
}

// createBallast makes the reserve. On a nearly full volume it takes the segment that the next
// promotion needs, and half of the remaining space.
func createBallast(req request) error {
	size, present := reserveSize(), fileSize(ballastPath())
	segment := size / 2
	free, err := freeBytes()
	if err != nil || present >= size || present > segment && free < 2*size {
		return err
	}
	if free < 2*size {
		if err := removeForSpace(supersededSegments(req)); err != nil {
			return err
		}
		if free, err = freeBytes(); err != nil {
			return err
		}
		switch spare := free + present - segment; {
		case spare <= 0 && present > 0:
			return nil
		case spare <= 0:
			size = free / 2
		case spare < size:
			size = segment + spare/2
		}
	}
	return allocateBallast(size)
}

func allocateBallast(size int64) error {
	if fileSize(ballastPath()) >= size {
		return nil
	}
	file, err := os.OpenFile(ballastPath(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if err = syscall.Fallocate(int(file.Fd()), 0, 0, size); err == syscall.EOPNOTSUPP {
		// NFS before 4.2 has no fallocate.
		_, err = io.CopyN(file, rand.Reader, size)
	}
	return err
}

// refillBallast completes the reserve if there is ample space. It runs beside the server, because
// the agent does not let a health check write a file of this size.
func refillBallast(request) error {
	if free, err := freeBytes(); err != nil || free < 2*reserveSize() {
		return err
	}
	return allocateBallast(reserveSize())
}

// releaseBallast frees space if the volume has less than the size of the reserve.
func releaseBallast(req request) error {
	if free, err := freeBytes(); err != nil || free >= reserveSize() {
		return err
	}
	logf("the volume is full, releasing reserved space; delete data or raise spec.storage.size")
	return removeForSpace(append(supersededSegments(req), ballastPath()))
}

// makeRoomToStart requires a stopped server. On a full volume it also removes preallocated
// segments: a promotion near a segment's end allocates the next one, and cannot reuse those.
func makeRoomToStart(req request) error {
	if err := releaseBallast(req); err != nil || !isVolumeFull() {
		return err
	}
	unused, err := preallocatedSegments()
	if err != nil {
		// The server may start without that space.
		logf("cannot identify preallocated WAL segments: %v", err)
		return nil
	}
	return removeForSpace(segmentsToRelease(unused))
}

// segmentsToRelease selects two preallocated segments for the promotion and two for the next
// reserve. Tables would take any further space, and the server panics if it cannot extend the WAL.
func segmentsToRelease(unused []string) []string {
	sort.Strings(unused)
	if kept := len(unused) - 4; kept > 0 {
		return unused[kept:]
	}
	return unused
}

// preallocatedSegments lists the files after the end of the WAL that contain no records.
func preallocatedSegments() ([]string, error) {
	w, err := liveData().wal()
	if err != nil || w.isBackup {
		return nil, err
	}
	end, err := w.end()
	if err != nil {
		return nil, err
	}
	var unused []string
	for name := range w.segments {
		path, start := w.dir.path("pg_wal", name), w.segmentStart(name)
		if address, err := pageAddress(path); err == nil && start > end.lsn && address < start {
			unused = append(unused, path)
		}
	}
	return unused, nil
}

// pageAddress returns xlp_pageaddr of a segment's first page (xlog_internal.h). It is zero in a new
// file, and lower than the segment's start in a recycled one.
func pageAddress(path string) (lsn, error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	var field [8]byte
	_, err = file.ReadAt(field[:], 8)
	return lsn(binary.LittleEndian.Uint64(field[:])), err
}

// isVolumeFull reports whether a promotion may lack space.
func isVolumeFull() bool { return hasLessSpaceThan(reserveSize()) }

// minSpaceForWrites is above zero because ext4 rejects writes while it reports a few free blocks.
const minSpaceForWrites = 256 << 10

func hasLessSpaceThan(bytes int64) bool {
	free, err := freeBytes()
	return err == nil && free < bytes
}

func removeForSpace(paths []string) error {
	if err := removeAll(paths...); err != nil {
		return err
	}
	return fsync(volumeDir) // A journaling file system frees the blocks at its next commit.
}

// supersededSegments lists the files that promotions have copied to a new timeline, which has
// at least one record. Recovery and WAL senders read the copy.
func supersededSegments(req request) []string {
	w, err := liveData().wal()
	if err != nil || w.isBackup {
		return nil
	}
	timeline := w.timeline
	if w.newestTimeline() > timeline {
		end, err := w.end()
		// A standby may not have flushed the copy yet.
		if _, syncErr := run("sync", "--file-system", volumeDir); err == nil && syncErr == nil {
			timeline = end.timeline
		}
	}
	hasStandbys := len(req.peers) > 0 || req.link.role != ""
	var paths []string
	ancestors := w.history(timeline)
	for i, ancestor := range ancestors {
		if hasStandbys && i > 0 && ancestors[i-1].lsn/w.segmentSize == ancestor.lsn/w.segmentSize {
			continue // A standby on the previous timeline needs this copy.
		}
		name := w.segmentName(ancestor.timeline, ancestor.lsn)
		if !exists(w.dir.path("pg_wal", "archive_status", name+".ready")) {
			paths = append(paths, w.dir.path("pg_wal", name), w.dir.path("pg_wal", name+".partial"))
		}
	}
	return paths
}
