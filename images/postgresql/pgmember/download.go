// Copies files from another member with the SQL functions that pg_rewind uses.

package main

import (
	"bufio"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/lib/pq"
)

// download copies files of the server's data directory to the same paths in a local directory.
// It fails if a file is missing or empty.
func (c conninfo) download(paths []string, directory string) error {
	const chunkSize = 1 << 20 // limits the memory of both sides
	psql, stderr := command("psql", c.psqlArguments(fmt.Sprintf(`copy (
select path, start, encode(pg_read_binary_file(path, start, %[2]d, false), 'hex')
from string_to_table(%[1]s, ' ') path,
  generate_series(0, (pg_stat_file(path, false)).size - 1, %[2]d) start) to stdout`,
		pq.QuoteLiteral(strings.Join(paths, " ")), chunkSize))...)
	rows, err := psql.StdoutPipe()
	if err != nil {
		return err
	}
	if err := psql.Start(); err != nil {
		return err
	}
	err = writeChunks(bufio.NewReader(rows), directory)
	rows.Close()
	if exit := psql.Wait(); err != nil || exit != nil {
		return fmt.Errorf("%s (%w)", lastLines(stderr.String()), errors.Join(err, exit))
	}
	for _, path := range paths {
		path = filepath.Join(directory, path)
		if err := errors.Join(fsync(path), fsync(filepath.Dir(path))); err != nil {
			return err
		}
	}
	return nil
}

// writeChunks reads lines with a path, an offset and hexadecimal data, separated by tabs.
func writeChunks(rows *bufio.Reader, directory string) error {
	for {
		line, err := rows.ReadString('\n')
		if err == io.EOF {
			return nil
		}
		columns := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if err != nil || len(columns) != 3 {
			return fmt.Errorf("unexpected output of psql: %.80q (%v)", line, err)
		}
		chunk, err := hex.DecodeString(columns[2])
		if err == nil {
			err = writeAt(filepath.Join(directory, columns[0]), parseNumber(columns[1]), chunk)
		}
		if err != nil {
			return err
		}
	}
}

func writeAt(path string, offset uint64, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(data, int64(offset))
	return errors.Join(err, file.Close())
}
