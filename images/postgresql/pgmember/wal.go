// Finds the end of the WAL on disk with pg_waldump.

package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
)

// lsn is a byte position in the WAL. PostgreSQL never uses 0, so it means unknown.
type lsn uint64

const noLimit = ^lsn(0)

func parseLSN(text string) lsn {
	var high, low uint32
	if _, err := fmt.Sscanf(text, "%X/%X", &high, &low); err != nil {
		return 0
	}
	return lsn(high)<<32 | lsn(low)
}

func (l lsn) String() string { return fmt.Sprintf("%X/%X", uint32(l>>32), uint32(l)) }

// minus subtracts without wrapping around.
func (l lsn) minus(bytes lsn) lsn { return latest(l, bytes) - bytes }

func latest(a, b lsn) lsn {
	if a > b {
		return a
	}
	return b
}

type position struct {
	timeline uint64
	lsn      lsn
}

// history lists the ancestors of a timeline, oldest first, each with the LSN at which it was left.
type history []position

func parseHistory(text string) history {
	var parsed history
	for _, line := range lines(text) {
		if fields := strings.Fields(line); len(fields) >= 2 && parseLSN(fields[1]) != 0 {
			parsed = append(parsed, position{parseNumber(fields[0]), parseLSN(fields[1])})
		}
	}
	return parsed
}

// fork returns where the timeline left its parent. It is zero for the first timeline.
func (h history) fork() position {
	if len(h) == 0 {
		return position{}
	}
	return h[len(h)-1]
}

// through returns the history extended by the end of its own timeline.
func (h history) through(end position) history { return append(h[:len(h):len(h)], end) }

// lastCommon returns the last position that two histories share.
func lastCommon(a, b history) position {
	var common position
	for i := 0; i < len(a) && i < len(b) && a[i].timeline == b[i].timeline; i++ {
		if a[i].lsn < b[i].lsn {
			return a[i]
		}
		if b[i].lsn < a[i].lsn {
			return b[i]
		}
		common = a[i]
	}
	return common
}

// wal is a snapshot of the control file and the file names in pg_wal.
type wal struct {
	controlFile
	dir           dataDir
	segments      map[string]bool
	timelines     []uint64 // those with a segment, newest first
	newestHistory uint64   // the highest timeline with a history file
	isBackup      bool     // backup_label exists, so the control file does not apply yet
	// scan is waldump, except in tests.
	scan func(timeline uint64, from, limit lsn) (lsn, error)
}

func (d dataDir) wal() (wal, error) {
	isBackup := exists(d.path("backup_label"))
	control, err := d.control()
	if err != nil {
		return wal{}, err
	}
	w := wal{controlFile: control, dir: d, isBackup: isBackup, segments: map[string]bool{}}
	entries, err := os.ReadDir(d.path("pg_wal"))
	for _, entry := range entries {
		name := entry.Name()
		switch {
		case len(name) == 16 && strings.HasSuffix(name, ".history"):
			w.newestHistory = parseHex(name[:8])
		case len(name) == 24 && strings.Trim(name, "0123456789ABCDEF") == "":
			w.segments[name] = true
			if timeline := parseHex(name[:8]); timeline > w.newestTimeline() {
				w.timelines = append([]uint64{timeline}, w.timelines...)
			}
		}
	}
	w.scan = w.waldump
	return w, err
}

func parseHex(text string) uint64 {
	number, _ := strconv.ParseUint(text, 16, 64)
	return number
}

func (w wal) newestTimeline() uint64 {
	if len(w.timelines) == 0 {
		return 0
	}
	return w.timelines[0]
}

func (w wal) historyPath(timeline uint64) string {
	return w.dir.path("pg_wal", fmt.Sprintf("%08X.history", timeline))
}

func (w wal) history(timeline uint64) history {
	return parseHistory(readOptional(w.historyPath(timeline)))
}

func (c controlFile) segmentName(timeline uint64, at lsn) string {
	return fmt.Sprintf("%08X%08X%08X", timeline, uint32(at>>32), uint32(at)/uint32(c.segmentSize))
}

func (c controlFile) segmentStart(name string) lsn {
	return lsn(parseHex(name[8:16]))<<32 + lsn(parseHex(name[16:]))*c.segmentSize
}

// end returns the end of the last complete record, reading from the last checkpoint.
func (w wal) end() (position, error) { return w.endBetween(0, noLimit) }

// endBetween is like end, but assumes that the WAL before validUntil is intact, and opens no
// further segment after the one that contains limit.
func (w wal) endBetween(validUntil, limit lsn) (position, error) {
	for _, timeline := range w.timelines {
		if timeline < w.timeline {
			break
		}
		earliest := latest(w.redo, w.history(timeline).fork().lsn)
		// The last record can start long before validUntil.
		for back := lsn(0); ; back = 2*back + w.segmentSize {
			from := latest(earliest, validUntil.minus(back))
			end, err := w.scan(timeline, from, limit)
			if end != 0 || err != nil {
				return position{timeline, end}, err
			}
			if from == earliest {
				break
			}
		}
	}
	return position{}, errWALTruncated
}

// waldump returns the end of the consecutive records that start at or after from, or 0.
func (w wal) waldump(timeline uint64, from, limit lsn) (lsn, error) {
	first := w.segmentName(timeline, from)
	if !w.segments[first] {
		return 0, nil
	}
	// pg_waldump waits five seconds for a missing segment unless it is given the last one.
	last := from - from%w.segmentSize
	for last+w.segmentSize <= limit && w.segments[w.segmentName(timeline, last+w.segmentSize)] {
		last += w.segmentSize
	}
	return parseWaldump(run("pg_waldump", "--stats", "--path", w.dir.path("pg_wal"),
		"--start", from.String(), first, w.segmentName(timeline, last)))
}

var waldumpRange = regexp.MustCompile(`WAL statistics between \S+ and (\S+):`)

// parseWaldump separates the errors that mark the end of the WAL from failures to read it.
func parseWaldump(output string, err error) (lsn, error) {
	failedWith := func(text string) bool { return err != nil && strings.Contains(err.Error(), text) }
	match := waldumpRange.FindStringSubmatch(output)
	switch {
	case match != nil && (err == nil || failedWith("error in WAL record at")):
		return parseLSN(match[1]), nil
	case failedWith("could not find a valid record after"), failedWith(`" (0 bytes)`):
		return 0, nil
	}
	return 0, fmt.Errorf("pg_waldump cannot read the WAL: %v", err)
}

var (
	errReplaying    = errors.New("the member is replaying its WAL")
	errLimitsTooLow = errors.New("WAL replay needs a restart with the leader's max_* settings")
	errWALTruncated = errors.New("the WAL ends before the data files are consistent")
)

// promotionPoint returns the position at which a promotion would start the next timeline.
//
// It fails until replay has reached the last segment. That proves that the earlier WAL is intact,
// and it keeps a member from winning an election that it could not follow up with a promotion.
// received is a position that a WAL receiver of this server has flushed, or 0.
func (w wal) promotionPoint(replaySegment string, received lsn) (position, error) {
	const lookBack = 64 << 10
	if replaySegment == "" || w.isBackup {
		return position{}, errReplaying
	}
	start := w.segmentStart(replaySegment)
	next := start + w.segmentSize
	// Replay may not yet have checked a record that continues from the previous segment.
	validUntil := latest(start.minus(w.segmentSize), received.minus(lookBack))
	// The first pass is bounded to keep polls cheap during a long recovery. The second pass
	// finds a record that starts before that bound and ends after it.
	end, err := w.endBetween(validUntil, next)
	if end.lsn <= next {
		end, err = w.endBetween(latest(validUntil, end.lsn.minus(lookBack)), noLimit)
	}
	switch {
	case err != nil:
		return position{}, err
	case end.lsn > next:
		return position{}, errReplaying
	case end.lsn < w.minRecoveryPoint || end.lsn <= w.checkpoint:
		return position{}, errWALTruncated
	}
	return end, nil
}
