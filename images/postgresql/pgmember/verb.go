// The request and the result of a verb (Database Image Standard, sections 6 and 7).

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
)

type member struct {
	id, state, host string
	ordinal         uint64
}

type request struct {
	self       member
	peers      []member // the component's other members that have not left
	intent     string
	leaderHost string
	durability string
	tls        string
	secrets    string
	link       link
}

// link is the part that the database has in a mirror link. The zero value means no link.
type link struct {
	role   string
	serves bool
}

func (l link) allowsWrites() bool {
	return l.role != "Fenced" && l.role != "Seeding" && l.role != "Mirror"
}

func (l link) servesPeer() bool {
	return l.serves && (l.role == "Writer" || l.role == "Fenced")
}

func readRequest() (request, error) {
	req := request{
		self:       member{id: os.Getenv("DB_SELF_ID"), state: os.Getenv("DB_SELF_STATE")},
		intent:     os.Getenv("DB_INTENT_ROLE"),
		leaderHost: os.Getenv("DB_LEADER_NAME"),
		durability: os.Getenv("DB_DURABILITY"),
		tls:        os.Getenv("DB_TLS"),
		secrets:    os.Getenv("DB_SECRETS"),
		link:       link{os.Getenv("DB_LINK_ROLE"), os.Getenv("DB_LINK_SERVES") == "true"},
	}
	if os.Getenv("DB_MEMBERS") == "" {
		return req, nil // The caller is the engine, not a verb.
	}
	members, err := os.ReadFile(os.Getenv("DB_MEMBERS"))
	for _, line := range lines(string(members)) {
		fields := strings.Split(line, "\t")
		if fields[4] != os.Getenv("DB_SELF_COMPONENT") {
			continue
		}
		peer := member{id: fields[0], state: fields[7], host: fields[2], ordinal: parseNumber(fields[6])}
		if peer.id != req.self.id && peer.state != "left" && peer.state != "dead" {
			req.peers = append(req.peers, peer)
		}
	}
	return req, err
}

func param(name string) string { return os.Getenv("DB_PARAM_" + name) }

func setting(key string) string {
	for _, line := range lines(readOptional(os.Getenv("DB_SETTINGS"))) {
		if fields := strings.Split(line, "\t"); fields[0] == key && len(fields) > 3 {
			return fields[3]
		}
	}
	return ""
}

type object = map[string]any

type result struct {
	Changed  bool     `json:"changed"`
	Output   any      `json:"output,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	Risks    []risk   `json:"risks,omitempty"`
}

type risk struct {
	On      string `json:"on"`
	Message string `json:"message"`
}

const (
	exitPending     = 10
	exitLater       = 11
	exitEngineState = 13
	exitInvalid     = 20
	exitUnsafe      = 22
	exitConflict    = 23
	exitUnknown     = 31
)

// verbError ends a verb with a specific exit code. Any other error ends it with exitUnknown.
type verbError struct {
	exit int
	body object
}

func (e *verbError) Error() string { return fmt.Sprint(e.body) }

func failure(exit int, code, format string, values ...any) *verbError {
	message := fmt.Sprintf(format, values...)
	return &verbError{exit, object{"error": object{"code": code, "message": message}}}
}

func later(format string, values ...any) error { return retryAfter(3, format, values...) }

func retryAfter(seconds int, format string, values ...any) error {
	err := failure(exitLater, "NotNow", format, values...)
	err.body["retry"] = object{"afterSeconds": seconds, "need": "settle"}
	return err
}

func pending(note string) error {
	return &verbError{exitPending, object{"progress": object{"note": note, "fraction": 0.5}}}
}

func refusal(subject, reason, hint string) error {
	blocker := object{"object": subject, "reason": reason, "hint": hint}
	return &verbError{exitUnsafe, object{"blockers": []object{blocker}}}
}

// writeResult writes the result file and returns the exit code.
func writeResult(done result, err error) int {
	var body any = done
	exit := 0
	if err != nil {
		ended := failure(exitUnknown, "Failed", "%v", err)
		errors.As(err, &ended)
		body, exit = ended.body, ended.exit
	}
	encoded, err := json.Marshal(body)
	if err == nil {
		err = replaceFile(os.Getenv("DB_RESULT"), string(encoded))
	}
	if err != nil {
		logf("cannot write the result: %v", err)
		return exitUnknown
	}
	return exit
}
