// Connections to the source and to this server.

package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	staging = "backlot_import"
	// The subscription reads its password from here, so the catalog and backups do not contain it.
	credentialsRoot = "/run/db/import"
	// A login, unlike SET ROLE, cannot be undone by the source's SQL.
	asOwner = "user=app dbname=" + staging
)

// Both servers must print values in the same way, and neither may hide rows.
const sessionSettings = `set search_path = pg_catalog, pg_temp; set client_encoding = utf8;
	set datestyle = 'iso, ymd'; set intervalstyle = postgres; set timezone = utc;
	set extra_float_digits = 3; set bytea_output = hex; set lc_monetary = 'C';
	set xmloption = content; set row_security = off; set standard_conforming_strings = on;
	set quote_all_identifiers = off; set default_transaction_read_only = off;
	set default_transaction_isolation = 'read committed'; set jit = off;
	select set_config(name, '0', false) from pg_settings where name in ('statement_timeout',
		'transaction_timeout', 'idle_session_timeout', 'idle_in_transaction_session_timeout');
	set tcp_keepalives_idle = 30; set tcp_keepalives_interval = 5`

// A leftover subscription must not send the password of a later attempt to its own source.
var credentials = credentialsRoot + "/" + param("ID")

type session struct{ *pgx.Conn }

func connect(conninfo string) (session, error) {
	config, err := pgx.ParseConfig(conninfo)
	if err != nil {
		return session{}, err
	}
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return session{}, err
	}
	s := session{conn}
	// Ends the query of a killed verb. Not every operating system supports it.
	_ = s.exec("set client_connection_check_interval = '1s'")
	return s, s.exec(sessionSettings)
}

func connectSource() (session, error) { return connectSourceAs(sourceConninfo()) }

// manageSlots runs statements at the source that need the attribute REPLICATION.
func manageSlots(statements ...string) error {
	s, err := connectSourceAs(replicationConninfo())
	defer s.close()
	if err != nil {
		return err
	}
	return s.execEach(statements...)
}

func connectSourceAs(conninfo string) (session, error) {
	// This server's socket needs no password.
	if host := param("HOST"); host == "" || strings.ContainsAny(host, "/@,") {
		return session{}, refuse("the source's host must be one DNS name or IP address")
	}
	s, err := connect(conninfo)
	if err != nil {
		return s, fmt.Errorf("cannot connect to the source. Check the user's privileges and "+
			"the Secret, including its keys sslmode and ca.crt: %w", err)
	}
	return s, s.exec("set lock_timeout = '5s'; set synchronous_commit = local")
}

func (s session) close() {
	if s.Conn != nil {
		_ = s.Close(ctx)
	}
}

func (s session) exec(sql string, args ...any) error {
	_, err := s.Exec(ctx, sql, args...)
	return err
}

// execEach runs the statements in separate transactions, until one fails.
func (s session) execEach(statements ...string) error {
	for _, statement := range statements {
		if err := s.exec(statement); err != nil {
			return err
		}
	}
	return nil
}

// execGenerated runs the statements that a query returns, like psql's \gexec.
func (s session) execGenerated(query string, args ...any) error {
	statements, err := column[string](s, query, args...)
	if err != nil {
		return err
	}
	return s.execEach(statements...)
}

func value[T any](s session, query string, args ...any) (result T, err error) {
	err = s.QueryRow(ctx, query, args...).Scan(&result)
	return result, err
}

func column[T any](s session, query string, args ...any) ([]T, error) {
	rows, _ := s.Query(ctx, query, args...) // CollectRows returns the error.
	return pgx.CollectRows(rows, pgx.RowTo[T])
}

func records[T any](s session, query string, args ...any) ([]T, error) {
	rows, _ := s.Query(ctx, query, args...)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}

func hasCode(err error, sqlState string) bool {
	var server *pgconn.PgError
	return errors.As(err, &server) && server.Code == sqlState
}

func sourceConninfo() string { return conninfoAs(param("USERNAME")) }

// replicationConninfo is the login of the subscription, and the owner of its slots.
func replicationConninfo() string {
	if replacesSource() {
		return conninfoAs(replicationRole)
	}
	return sourceConninfo()
}

// conninfoAs has only options that libpq and pgx both know, and no password.
func conninfoAs(user string) string {
	options := [][2]string{
		{"host", param("HOST")}, {"port", param("PORT")}, {"user", user},
		{"dbname", param("DATABASE")}, {"sslmode", param("SSL_MODE")},
		{"passfile", credentials + "/passfile"}, {"application_name", staging},
		{"connect_timeout", "10"},
		{"options", "-c lc_monetary=C -c statement_timeout=0 -c row_security=off " +
			"-c idle_in_transaction_session_timeout=0"},
	}
	if strings.HasPrefix(param("SSL_MODE"), "verify") {
		options = append(options, [2]string{"sslrootcert", credentials + "/ca.crt"})
	}
	escaper := strings.NewReplacer(`\`, `\\`, `'`, `\'`)
	var pairs []string
	for _, option := range options {
		pairs = append(pairs, option[0]+"='"+escaper.Replace(option[1])+"'")
	}
	return strings.Join(pairs, " ")
}

func passfileLine(user, secret string) (string, error) {
	password, err := os.ReadFile(os.Getenv("DB_SECRETS") + "/" + secret)
	escaper := strings.NewReplacer(`\`, `\\`, `:`, `\:`)
	return "*:*:*:" + user + ":" + escaper.Replace(string(password)), err
}

func writeCredentials() error {
	passfile, err := passfileLine("*", "import/password")
	if err == nil && replacesSource() {
		var first string
		first, err = passfileLine(replicationRole, "replication/current")
		passfile = first + "\n" + passfile
	}
	if err != nil {
		return err
	}
	authorities, err := os.ReadFile(os.Getenv("DB_SECRETS") + "/import/ca.crt")
	if errors.Is(err, os.ErrNotExist) {
		authorities, err = os.ReadFile("/etc/ssl/certs/ca-certificates.crt")
	}
	err = errors.Join(err, os.MkdirAll(credentials, 0o700))
	for name, content := range map[string][]byte{"passfile": []byte(passfile), "ca.crt": authorities} {
		path := credentials + "/" + name
		err = errors.Join(err, os.WriteFile(path+".new", content, 0o600), os.Rename(path+".new", path))
	}
	return err
}
