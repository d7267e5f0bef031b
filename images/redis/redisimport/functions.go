package main

import (
	"fmt"
	"maps"
	"regexp"
	"strings"

	"github.com/gomodule/redigo/redis"
)

var (
	reservedName = regexp.MustCompile(`(?i)^backlot(_|heartbeats$|import$)`)
	// The data marker, the heartbeats and the import's state. A source can have them too.
	internalCode = regexp.MustCompile(`^#!lua name=\w+\n` +
		`redis.register_function\('\w+', function\(\) return '[^']*' end\)$`)
	libraryHeader = regexp.MustCompile(`(?i)^#!lua +name=(\w+)[ \r]*\n`)
)

// listLibraries returns the code of each function library by name.
func listLibraries(s *server) (fields, error) {
	libraries := fields{}
	if !s.hasExpireTime {
		return libraries, nil
	}
	replies, err := redis.Values(s.Do("FUNCTION", "LIST", "WITHCODE"))
	for _, reply := range replies {
		library := scalarFields(reply)
		libraries[library["library_name"]] = library["library_code"]
	}
	return libraries, err
}

// userLibraries omits Backlot's libraries, and rejects others that the verbs would take for them.
func userLibraries(s *server) (fields, error) {
	libraries, err := listLibraries(s)
	maps.DeleteFunc(libraries, func(name, code string) bool {
		return reservedName.MatchString(name) && internalCode.MatchString(code)
	})
	for name, code := range libraries {
		header := libraryHeader.FindStringSubmatch(code)
		if header == nil || header[1] != name || reservedName.MatchString(name) {
			return nil, block("the function library %.80q has a reserved name or does not start "+
				"with `#!lua name=NAME`. Change or delete it at %s", name, s.name)
		}
	}
	return libraries, err
}

// copyLibraries replaces the target's libraries. Their code cannot run commands while it is loaded,
// and later has the permissions of its caller.
func copyLibraries(source, target *server) error {
	wanted, err := userLibraries(source)
	if err != nil {
		return err
	}
	existing, err := userLibraries(target)
	if err != nil {
		return err
	}
	for name := range existing {
		if _, err := target.Do("FUNCTION", "DELETE", name); err != nil {
			return err
		}
	}
	for name, code := range wanted {
		if err := loadLibrary(target, name, code); err != nil {
			return fmt.Errorf("cannot load the function library %.80q: %w. "+
				"Change or delete it at the source", name, err)
		}
	}
	return nil
}

func loadLibrary(target *server, name, code string) error {
	if _, err := target.Do("FUNCTION", "LOAD", code); err != nil {
		return err
	}
	// Function names are global, so a library could block a later marker or heartbeat.
	listing, err := target.Do("FUNCTION", "LIST", "LIBRARYNAME", name)
	for _, word := range strings.Fields(fmt.Sprintf("%s", listing)) {
		if reservedName.MatchString(word) {
			return fmt.Errorf("the name %.80q is reserved", word)
		}
	}
	return err
}
