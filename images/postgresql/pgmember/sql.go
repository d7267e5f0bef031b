// Connections to the local server.

package main

import (
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/lib/pq"
)

// sessionOptions override the settings that users chose for their own sessions.
func sessionOptions() string {
	options := lines(readOptional("/db/lib/session-options"))
	options = append(options, "search_path=pg_catalog", "synchronous_commit=local")
	return "-c " + strings.Join(options, " -c ")
}

// SQLSTATE codes.
const (
	cannotConnectNow   = "57P03"
	missingDatabase    = "3D000"
	tooManyConnections = "53300"
)

// row maps column names to values. NULL is the empty string.
type row map[string]string

// deadlineDialer limits a whole session, because a server that hangs ignores cancel requests.
type deadlineDialer struct{ deadline time.Time }

func (d deadlineDialer) Dial(network, address string) (net.Conn, error) {
	conn, err := net.DialTimeout(network, address, time.Until(d.deadline))
	if err != nil {
		return nil, err
	}
	return conn, conn.SetDeadline(d.deadline)
}

func (d deadlineDialer) DialTimeout(network, address string, _ time.Duration) (net.Conn, error) {
	return d.Dial(network, address)
}

// connect opens a superuser session. It tries the next target if the server rejects one.
func connect(timeout time.Duration, targets ...string) (conn driver.Conn, err error) {
	dialer := deadlineDialer{time.Now().Add(timeout)}
	// A login trigger in a user's database would run as the superuser.
	options := strings.ReplaceAll(sessionOptions(), `\`, `\\`) + " -c event_triggers=off"
	for _, target := range targets {
		conn, err = pq.DialOpen(dialer, fmt.Sprintf(
			"host=%s user=postgres options='%s' %s", runDir, options, target))
		if code := sqlState(err); code == "" || code == cannotConnectNow {
			break
		}
	}
	return conn, err
}

func sqlState(err error) string {
	var serverError *pq.Error
	if errors.As(err, &serverError) {
		return string(serverError.Code)
	}
	return ""
}

// query runs statements in one transaction and returns the first row. It also works without the
// database postgres, and at max_connections, which does not count replication connections.
func query(timeout time.Duration, statements string) (row, error) {
	return queryOn(timeout, statements,
		"dbname=postgres", "dbname=template1", "dbname=postgres replication=database")
}

// probe is like query, but fails if the server rejects the logins of clients for a reason other
// than its limits. A replication connection skips parts of a login, such as loading libraries.
func probe(timeout time.Duration, statements string) (row, error) {
	deadline := time.Now().Add(timeout)
	first, err := queryOn(timeout, statements, "dbname=postgres", "dbname=template1")
	if code := sqlState(err); code == tooManyConnections || code == missingDatabase {
		return queryOn(time.Until(deadline), statements, "dbname=postgres replication=database")
	}
	return first, err
}

func queryOn(timeout time.Duration, statements string, targets ...string) (row, error) {
	conn, err := connect(timeout, targets...)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	rows, err := queryRows(conn, statements)
	if len(rows) == 0 {
		return row{}, err
	}
	return rows[0], err
}

// queryRows returns the rows of the first statement that has a result.
func queryRows(conn driver.Conn, statements string) (all []row, err error) {
	rows, err := conn.(driver.Queryer).Query(statements, nil)
	if err != nil {
		return nil, err
	}
	columns := rows.Columns()
	values := make([]driver.Value, len(columns))
	for {
		if err := rows.Next(values); err == io.EOF {
			return all, rows.Close()
		} else if err != nil {
			return nil, err
		}
		next := row{}
		for i, value := range values {
			if bytes, isBytes := value.([]byte); isBytes {
				next[columns[i]] = string(bytes)
			} else if value != nil {
				next[columns[i]] = fmt.Sprint(value)
			}
		}
		all = append(all, next)
	}
}

// isStreamingSQL is true once the WAL receiver has received a message. A receiver that is about to
// be rejected also has the status "streaming", but its two timestamps are still equal.
const isStreamingSQL = `exists (select from pg_stat_wal_receiver join pg_stat_activity using (pid)
  where status = 'streaming' and (last_msg_send_time <> last_msg_receipt_time
    or wait_event = 'WalReceiverMain' and backend_start < clock_timestamp() - interval '0.3 s'))`

// emitWALSQL writes and flushes a WAL record that changes no data.
const emitWALSQL = `select pg_logical_emit_message(true, 'backlot', '')`
