// Detects unlogged tables and sequences whose contents a leader change would lose.

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// unloggedSequencesSQL omits the sequences of unlogged tables, which are reset with their rows.
const unloggedSequencesSQL = `select exists (select from pg_class s
  where relkind = 'S' and relpersistence = 'u' and not exists (
    select from pg_depend join pg_class t on t.oid = refobjid
    where classid = s.tableoid and refclassid = s.tableoid and objid = s.oid
      and t.relpersistence = 'u')) as found`

// unloggedRisk describes the unlogged data that a leader change would lose, if any. Its queries
// end at the deadline.
func unloggedRisk(initForks []string, deadline time.Time) string {
	const optOut = "or set protect_unlogged_tables to false in spec.config"
	if setting("protect_unlogged_tables") == "false" {
		return ""
	}
	if slices.ContainsFunc(initForks, hasUnloggedData) {
		return "Unlogged tables are emptied when the leader changes. Make them logged, " +
			"truncate them, " + optOut
	}
	switch found, err := hasUnloggedSequences(initForks, deadline); {
	case err != nil:
		logf("cannot list unlogged sequences: %v", err)
		return "A database with unlogged sequences cannot be queried. If this persists, " +
			"allow connections to it, " + optOut
	case found:
		return "Unlogged sequences restart when the leader changes. Make them logged, " + optOut
	}
	return ""
}

// hasUnloggedData reports whether a relation is a table with pages. Only a table's init fork is
// empty, and PostgreSQL extends the file before it stores a row in a new page.
func hasUnloggedData(initFork string) bool {
	initial, initialErr := os.Stat(initFork)
	current, currentErr := os.Stat(strings.TrimSuffix(initFork, "_init"))
	return initialErr == nil && currentErr == nil && initial.Size() == 0 && current.Size() > 0
}

// hasUnloggedSequences runs unloggedSequencesSQL in each database that has a candidate.
func hasUnloggedSequences(initForks []string, deadline time.Time) (bool, error) {
	checked := map[uint64]bool{}
	for _, fork := range initForks {
		oid := parseNumber(filepath.Base(filepath.Dir(fork)))
		if checked[oid] || !isSequence(fork) {
			continue
		}
		checked[oid] = true
		database, err := query(time.Until(deadline),
			fmt.Sprintf("select datname from pg_database where oid = %d and datconnlimit <> -2", oid))
		if err != nil {
			return false, err
		}
		if database["datname"] == "" {
			continue // The database is being created or dropped.
		}
		name := strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(database["datname"])
		sequences, err := queryOn(time.Until(deadline), unloggedSequencesSQL, "dbname='"+name+"'")
		if err != nil || sequences["found"] == "true" {
			return err == nil, err
		}
	}
	return false, nil
}

// isSequence tells a sequence from an index by the special space at the end of its only page
// (SEQ_MAGIC in PostgreSQL's sequence.c). This spares most databases a connection.
func isSequence(initFork string) bool {
	page, err := os.ReadFile(initFork)
	return err == nil && strings.HasSuffix(string(page), "\x17\x17\x00\x00\x00\x00\x00\x00")
}
