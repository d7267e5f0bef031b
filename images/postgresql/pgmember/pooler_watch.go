// The watcher runs beside PgBouncer, and pauses it whenever no primary can serve its clients.
//
// PgBouncer runs only while the watcher has a session on the primary. The primary requests a pause
// with a setting (clients.go), and the watcher confirms it by closing that session. Neither side
// needs a list of members, and a pooler that starts during a pause also observes it.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const primaryStateSQL = `select pg_postmaster_start_time()::text as started,
  case when pg_is_in_recovery() then 'the leader does not accept writes'
    when current_setting('backlot.allowed_clients', true) <> '' then 'allowed_clients is set'
    when nullif(current_setting('backlot.pause_until', true), '')::int8 > extract(epoch from now())
      then 'the leader has requested a pause' end as hold_reason,
  (select coalesce(json_object_agg(rolname, md5(rolpassword)), '{}') from ` + pooledRolesSQL + `)
    as passwords,
  (select coalesce(string_agg(datname, E'\n' order by datname), '') from pg_database
    where datallowconn and datname ~ '^[A-Za-z0-9_.-]+$' -- PgBouncer 1.24 has no quoting.
      and datname not in ('app', 'postgres', 'pgbouncer', 'backlot-auth')) as databases,
  (select coalesce(json_agg(rule order by line_number), '[]') from pg_hba_file_rules rule
    where file_name like '%/user_hba.conf') as rules`

type watcher struct {
	admin    console
	isPaused bool
	// The start time of the last primary, and digests of its roles' passwords.
	started   string
	passwords map[string]string
	// The IDs of the clients that are connected with a revoked password.
	revokedClients map[string]bool
}

// watchPrimary takes the directory of the secrets from the command line.
func watchPrimary(req request) (err error) {
	var w watcher
	req.secrets = os.Args[2]
	if !waitUntil(time.Minute, func() bool { w.admin, err = openConsole(); return err == nil }) {
		return err
	}
	w.admin.timeout = time.Minute
	if err := w.pause("connecting to the leader"); err != nil {
		return err
	}
	for lastServed := time.Now(); ; {
		err := w.follow(req, &lastServed)
		if err != nil {
			if err := w.pause("cannot query the leader: " + withoutAddresses(err)); err != nil {
				return err
			}
		}
		if w.isPaused {
			time.Sleep(min(100*time.Millisecond+time.Since(lastServed)/30, time.Second))
		}
	}
}

// withoutAddresses keeps changing port numbers out of the member's status.
func withoutAddresses(err error) string {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err.Error()
}

// follow returns when PgBouncer has been drained, or when the connection must be replaced.
func (w *watcher) follow(req request, lastServed *time.Time) error {
	target := readOptional(inRunDir(primaryFile))
	primary, err := w.connect(req, target)
	if err != nil {
		return err
	}
	defer primary.Close()
	for isListening := false; target == readOptional(inRunDir(primaryFile)); isListening = true {
		rows, err := primary.query(primaryStateSQL)
		if err != nil {
			return err
		}
		if reason := rows[0]["hold_reason"]; reason != "" {
			return w.drain(reason)
		}
		if !isListening { // A standby rejects this statement.
			err = errors.Join(primary.exec("listen "+watcherName), w.confirmPassword(req, target))
		} else if err = w.serve(rows[0]); err == nil {
			*lastServed = time.Now()
			primary.awaitMessage(time.Second)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// connect also gives PgBouncer the password that works. A rotation ends the watcher's session.
func (w *watcher) connect(req request, target string) (primary *session, err error) {
	// The server ends the session of a dead pooler, for which a pause would wait.
	options := strings.ReplaceAll(sessionOptions(), `\`, `\\`) + " -c idle_session_timeout=15s"
	target += " user=replication dbname=postgres application_name=" + watcherName +
		" options='" + options + "' password="
	err = errors.New("the secret replication is missing")
	for _, version := range []string{"current", "next", "previous"} {
		password := strings.TrimSpace(readOptional(filepath.Join(req.secrets, "replication", version)))
		if password == "" {
			continue
		}
		if primary, err = openSession(target+password, 15*time.Second); err == nil {
			if err = w.load(poolerUsersFile, `"replication" "`+password+"\"\n"); err != nil {
				primary.Close()
			}
		}
		if sqlState(err) != invalidPassword {
			break
		}
	}
	return primary, err
}

// confirmPassword logs in again. A rotation cannot end a session that is still logging in, so the
// password of the watcher's own session can already be outdated.
func (w *watcher) confirmPassword(req request, target string) error {
	second, err := w.connect(req, target)
	if err != nil {
		return err
	}
	return second.Close()
}

// load makes PgBouncer read a file if its content has changed.
func (w *watcher) load(name, content string) error {
	if readOptional(inRunDir(name)) == content {
		return nil
	}
	return errors.Join(replaceFile(inRunDir(name), content), w.admin.exec("reload"))
}

// pause holds new transactions. Unlike the command PAUSE, the signal does not wait for open ones.
func (w *watcher) pause(reason string) error {
	if !w.isPaused {
		pid := int(parseNumber(readOptional(inRunDir(poolerPIDFile))))
		if pid == 0 {
			return errors.New("PgBouncer is not running")
		}
		if err := syscall.Kill(pid, syscall.SIGUSR1); err != nil {
			return err
		}
		logf("holding clients: %s", reason)
	}
	var err error
	w.isPaused = waitUntil(probeTimeout, func() bool {
		var state []row
		state, err = w.admin.query("show state")
		return err != nil || state[0]["key"] == "active" && state[0]["value"] == "no"
	})
	return errors.Join(err, replaceFile(inRunDir(holdReasonFile), reason))
}

// drain pauses PgBouncer and waits for the open transactions.
//
// A pause aborts logins to the server. PgBouncer counts that as a failure, and after the pause it
// rejects clients until the next login has succeeded. The pools therefore stop growing first.
func (w *watcher) drain(reason string) error {
	if w.isPaused {
		return w.pause(reason)
	}
	err := errors.Join(w.admin.exec("set default_pool_size = 1"),
		w.admin.exec("set min_pool_size = 0"))
	waitUntil(2*time.Second, func() bool { return w.admin.hasNoServers("sv_login") })
	if err = errors.Join(err, w.pause(reason), w.admin.exec("reload")); err == nil {
		waitUntil(drainTimeout, func() bool { return w.admin.hasNoServers("sv_active") })
	}
	return err
}

// serve applies the state of a writable primary, and resumes PgBouncer.
func (w *watcher) serve(state row) error {
	var passwords map[string]string
	var rules []hbaRule
	err := errors.Join(json.Unmarshal([]byte(state["passwords"]), &passwords),
		json.Unmarshal([]byte(state["rules"]), &rules))
	if err != nil {
		return err
	}
	hba, warning := poolerHBA(rules)
	if warning != readOptional(inRunDir(hbaWarningFile)) {
		err = replaceFile(inRunDir(hbaWarningFile), warning)
	}
	host, _, _ := strings.Cut(readOptional(inRunDir(primaryFile)), " ")
	var databases string
	for _, name := range lines(state["databases"]) {
		databases += name + " = " + host + "\n"
	}
	err = errors.Join(err, w.load(poolerHBAFile, hba), w.load(poolerDatabasesFile, databases),
		w.disconnectRevoked(passwords))
	if err == nil && w.isPaused {
		err = w.resume(state["started"])
	}
	return err
}

// disconnectRevoked closes the clients of roles that were locked or have a new password. They could
// otherwise keep using the server connections of their pool.
//
// PgBouncer cannot close a client that is still logging in, and checks that client against the old
// password. Each one is therefore remembered until its socket is gone.
func (w *watcher) disconnectRevoked(current map[string]string) error {
	revoked := map[string]bool{}
	for role, password := range w.passwords {
		if current[role] != password {
			revoked[role] = true
		}
	}
	if len(revoked) > 0 || len(w.revokedClients) > 0 {
		sockets, err := w.admin.query("show sockets")
		if err != nil {
			return err
		}
		clients := map[string]bool{}
		for _, it := range sockets {
			if it["type"] == "C" && (revoked[it["user"]] || w.revokedClients[it["id"]]) {
				clients[it["id"]] = true
			}
		}
		w.revokedClients = clients
		err = w.admin.disconnect(func(client row) bool { return clients[client["id"]] })
		if err == nil && len(revoked) > 0 {
			err = w.admin.exec("reconnect") // A late login then finds no open server connection.
		}
		if err != nil {
			return err
		}
	}
	w.passwords = current
	return nil
}

func (w *watcher) resume(started string) error {
	// Transactions that are still open are waiting for a server that no longer exists.
	if w.started != "" && w.started != started {
		err := w.admin.disconnect(func(client row) bool { return client["link"] != "" })
		if err != nil {
			return err
		}
	}
	// RECONNECT also discards the cached server_version.
	if err := errors.Join(w.admin.exec("reconnect"), w.admin.exec("resume")); err != nil {
		return fmt.Errorf("cannot resume PgBouncer: %w", err)
	}
	w.isPaused, w.started = false, started
	// This login is always rejected. It reopens the connection for auth_query, whose last failure
	// PgBouncer would otherwise return to the next client.
	_, _ = openSession("user=backlot-probe dbname=postgres host="+runDir, time.Second)
	return replaceFile(inRunDir(holdReasonFile), "")
}
