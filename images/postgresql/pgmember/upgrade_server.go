// The private servers of a major upgrade, and their clients.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const privatePort = "50432"

// client runs programs as the superuser in one database.
type client struct{ host, port, database string }

func privateClient() client { return client{os.Getenv("DB_SCRATCH"), privatePort, "postgres"} }

func (c client) in(database string) client { return client{c.host, c.port, database} }

// run overrides the session defaults of database owners. Event triggers must fire while a schema is
// restored: see suspend-functions.sql.
func (c client) run(input, program string, arguments ...string) (string, error) {
	prepared, stderr := command("/db/lib/named", append([]string{program}, arguments...)...)
	prepared.Dir, prepared.Stdin = os.Getenv("DB_SCRATCH"), strings.NewReader(input)
	prepared.Env = append(prepared.Env, "PGHOST="+c.host, "PGPORT="+c.port,
		"PGDATABASE="+c.database, "PGCTLTIMEOUT=86400", "PGCONNECT_TIMEOUT=0",
		fmt.Sprint("PGOPTIONS=", sessionOptions(), " -c role=postgres -c client_min_messages=error",
			" -c default_tablespace= -c jit=off -c event_triggers=", program != "psql"))
	if program == "psql" {
		prepared.Env = append(prepared.Env, "PGCLIENTENCODING=SQL_ASCII")
	}
	output, err := prepared.Output()
	if err != nil && stderr.Len() > 0 {
		err = errors.New(summarize(stderr.String()))
	}
	return strings.TrimSpace(string(output)), err
}

// summarize returns the start of a program's messages as one line.
func summarize(messages string) string {
	noise := regexp.MustCompile(`(?m)^(psql:\S+|--.*|CONTEXT:.*|SELECT pg_catalog.binary_upgr.*)`)
	words := strings.Fields(noise.ReplaceAllString(messages, ""))
	return fmt.Sprintf("%.600s", strings.Join(words, " "))
}

// sql runs a psql script. Variables have the form NAME=VALUE.
func (c client) sql(script string, variables ...string) (string, error) {
	arguments := []string{"-XAtq", "--set=ON_ERROR_STOP=1", "--set=VERBOSITY=terse"}
	for _, variable := range variables {
		arguments = append(arguments, "--set="+variable)
	}
	return c.run(script, "psql", arguments...)
}

func (c client) exec(script string, variables ...string) error {
	_, err := c.sql(script, variables...)
	return err
}

func (c client) decode(target any, script string, variables ...string) error {
	output, err := c.sql(script, variables...)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(output), target)
}

func upgradeScript(name string) string { return `\i /db/lib/upgrade/` + name + ".sql\n" }

// execInTemplate freezes template0 afterwards, as pg_upgrade and CREATE DATABASE expect.
func (c client) execInTemplate(script string) error {
	return c.exec("alter database template0 allow_connections true;\n\\c template0\n" + script +
		"vacuum freeze;\n\\c postgres\nalter database template0 allow_connections false")
}

// serverOptions configure a server that does nothing on its own, and that clients cannot reach.
// The result is a fragment of a shell command.
func serverOptions(settings ...string) (options string) {
	for _, setting := range append([]string{
		"config_file=/dev/null", "hba_file=/db/pg_hba.conf", "ident_file=/dev/null",
		"listen_addresses=", "unix_socket_directories=" + privateClient().host,
		"port=" + privatePort, "shared_buffers=16MB", "huge_pages=off", "autovacuum=off",
		"max_logical_replication_workers=0", "max_worker_processes=0", "wal_level=logical",
		"max_replication_slots=100", "min_wal_size=128MB", "max_wal_size=128MB", "wal_recycle=off",
		"restart_after_crash=off", "log_line_prefix=", "log_min_error_statement=panic",
	}, settings...) {
		options += " -c '" + strings.ReplaceAll(setting, "'", `'\''`) + "'"
	}
	return options
}

// withServer runs an action on a private server, and then shuts that server down.
func (d dataDir) withServer(options string, action func(client) error) error {
	log := filepath.Join(filepath.Dir(d.path()), "server.log")
	if err := removeAll(log, d.path("postmaster.pid")); err != nil {
		return err
	}
	private, pgCtl := privateClient(), d.installed("bin", "pg_ctl")
	_, err := private.run("", pgCtl, "start", "-D", d.path(), "-l", log, "-o", options)
	if err != nil {
		return fmt.Errorf("PostgreSQL %s did not start: %s", d.major(), lastLines(readOptional(log)))
	}
	err = action(private)
	_, stopErr := private.run("", pgCtl, "stop", "-D", d.path())
	return errors.Join(err, stopErr)
}

func (c controlFile) limitSettings() (settings []string) {
	for name, value := range c.limits {
		settings = append(settings, fmt.Sprint(name, "=", value))
	}
	return settings
}

// inOrder stops at the first step that fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}
