package main

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"runtime/debug"
	"strings"
)

// A fileReader requests parts of the backup's files from the mover.
type fileReader struct {
	input    io.Reader
	requests io.Writer
}

// reportProgress restarts the verb's timeout. It must not be called while responses are unread.
func (f *fileReader) reportProgress() {
	io.WriteString(f.requests, "\n")
}

func (f *fileReader) read(name string, position, length int64) ([]byte, error) {
	content := make([]byte, length)
	fmt.Fprintln(f.requests, name, position, length)
	if _, err := io.ReadFull(f.input, content); err != nil {
		return nil, errCorrupt
	}
	return content, nil
}

// readIndex fails unless the files contain all pieces of the index.
func (f *fileReader) readIndex(files []storedFile, name string) (*index, error) {
	sizes := map[string]int64{}
	for _, file := range files {
		sizes[file.Name] = file.Bytes
	}
	end := sizes[name] - trailerBytes
	if end <= 0 {
		return nil, errCorrupt
	}
	trailer, err := f.read(name, end, trailerBytes)
	if err != nil {
		return nil, err
	}
	length := int64(binary.BigEndian.Uint64(trailer))
	if length <= 0 || length > end {
		return nil, errCorrupt
	}
	debug.SetMemoryLimit(debug.SetMemoryLimit(-1) + 4*length)
	content, err := f.read(name, end-length, length)
	var result index
	if err != nil || crc32.Checksum(content, castagnoli) != binary.BigEndian.Uint32(trailer[8:]) ||
		json.Unmarshal(content, &result) != nil {
		return nil, errCorrupt
	}
	for _, partition := range result.Partitions {
		if strings.HasPrefix(partition.Topic, "__backlot_") {
			return nil, errCorrupt
		}
		for number := range partition.Pieces {
			for it := &partition.Pieces[number]; it != nil; it = it.Removed {
				if it.File = cmp.Or(it.File, name); it.Position+it.Bytes > sizes[it.File] {
					return nil, fmt.Errorf("%w: file %s is missing or too short", errCorrupt, it.File)
				}
			}
		}
	}
	return &result, nil
}

// requestAll runs concurrently with the reads. A failed write also fails those.
func (f *fileReader) requestAll(pieces []queuedPiece) {
	requests := bufio.NewWriter(f.requests)
	for _, it := range pieces {
		if removed := it.Removed; removed != nil {
			fmt.Fprintln(requests, removed.File, removed.Position, removed.Bytes)
		}
		fmt.Fprintln(requests, it.File, it.Position, it.Bytes)
	}
	requests.Flush()
}

// readRemoved must be called before readRecords.
func (f *fileReader) readRemoved(it piece) (*offsetRanges, error) {
	if it.Removed == nil {
		return &offsetRanges{}, nil
	}
	content := make([]byte, it.Removed.Bytes)
	_, err := io.ReadFull(f.input, content)
	if err != nil || crc32.Checksum(content, castagnoli) != it.Removed.Checksum {
		return nil, errCorrupt
	}
	return &offsetRanges{encoded: content}, nil
}

// readRecords passes the encoded records of the next requested piece to handle.
func (f *fileReader) readRecords(it piece, handle func([]byte) error) error {
	var checksum uint32
	prefix := make([]byte, 4)
	for left := it.Bytes; left > 0; {
		if left -= 4; left < 0 {
			return errCorrupt
		}
		_, err := io.ReadFull(f.input, prefix)
		size := int64(binary.BigEndian.Uint32(prefix))
		if left -= size; err != nil || left < 0 || size > maxRecordBytes {
			return errCorrupt
		}
		content := make([]byte, size)
		if _, err := io.ReadFull(f.input, content); err != nil {
			return errCorrupt
		}
		checksum = crc32.Update(crc32.Update(checksum, castagnoli, prefix), castagnoli, content)
		if err := handle(content); err != nil {
			return err
		}
	}
	if checksum != it.Checksum {
		return errCorrupt
	}
	return nil
}
