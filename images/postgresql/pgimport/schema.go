// Creates the staging database with the source's schema.

package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

const archive = "/tmp/import-schema.dump"

var (
	// Entries of `pg_restore --list` that need a superuser.
	omittedEntries = regexp.MustCompile(
		`(?m)^\d+; \d+ \d+ (EVENT TRIGGER|COMMENT - (EXTENSION|EVENT TRIGGER)) .*$`)
	columnOptions = regexp.MustCompile(`(?m)^ALTER .* ALTER COLUMN .* SET \(.*pg_attver=\d+.*\);$`)
	columnVersion = regexp.MustCompile(`SET \(pg_attver=\d+\)|pg_attver=\d+, |, pg_attver=\d+`)
	localeSetting = regexp.MustCompile(`(?m)^(encoding|locale|icu_locale|locale_provider)=`)
)

type index struct{ Name, Definition string }

// runTool returns the program's output. Its error has the program's messages.
func runTool(command *exec.Cmd) ([]byte, error) {
	printed, err := command.Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = errors.New(string(bytes.Join(bytes.Fields(exit.Stderr), []byte(" "))))
	}
	return printed, err
}

func withoutOwnership() []string {
	if replacesSource() {
		return []string{"--no-owner"}
	}
	return []string{"--no-owner", "--no-privileges", "--no-security-labels"}
}

func dump(options ...string) *exec.Cmd {
	return exec.Command("pg_dump", slices.Concat(withoutOwnership(), options,
		[]string{"--format=custom", "--lock-wait-timeout=5s", "--dbname", sourceConninfo()})...)
}

// restore uses pg_restore instead of psql, which would run shell commands in a hostile dump.
func restore(options ...string) *exec.Cmd {
	return exec.Command("pg_restore", slices.Concat(withoutOwnership(), options,
		[]string{"--exit-on-error", "--transaction-size=50", "--dbname", asOwner})...)
}

// withoutColumnVersions removes the internal column option that PostgreSQL 15.20 and 17.12 set.
// pg_dump 18.6 predates it and dumps it like a user's option, which the restore then rejects. The
// archive stores the length of each statement, so the text is padded.
func withoutColumnVersions(archive []byte) []byte {
	return columnOptions.ReplaceAllFunc(archive, func(statement []byte) []byte {
		return columnVersion.ReplaceAllFunc(statement, func(option []byte) []byte {
			replacement := ""
			if bytes.HasPrefix(option, []byte("SET")) {
				replacement = "RESET (pg_attver)"
			}
			return fmt.Appendf(nil, "%-*s", len(option), replacement)
		})
	})
}

// copySchema replaces the staging database, and returns warnings.
func (im *importer) copySchema() ([]string, error) {
	im.state = state{Standbys: im.Standbys}
	if err := errors.Join(im.save(), im.dropStaging()); err != nil {
		return nil, err
	}
	warnings, err := im.createStaging()
	if err != nil {
		return nil, err
	}
	if err := im.createExtensions(); err != nil {
		return nil, err
	}
	defer os.Remove(archive)
	schema, err := runTool(dump("--schema-only", "--no-publications", "--no-subscriptions",
		"--exclude-extension=pg_cron"))
	if err != nil {
		return nil, fmt.Errorf("Cannot read the source's schema: %w", err)
	}
	if err := os.WriteFile(archive, withoutColumnVersions(schema), 0o600); err != nil {
		return nil, err
	}
	entries, err := runTool(exec.Command("pg_restore", "--list", archive))
	if err != nil {
		return nil, err
	}
	list := os.Getenv("DB_SCRATCH") + "/entries"
	if err := os.WriteFile(list, omittedEntries.ReplaceAll(entries, nil), 0o600); err != nil {
		return nil, err
	}
	if _, err := runTool(restore("--no-tablespaces", "--use-list", list, archive)); err != nil {
		return nil, fmt.Errorf("The role app cannot create one of the source's objects in this "+
			"image. Change or drop it at the source: %w", err)
	}
	if replacesSource() {
		return warnings, nil
	}
	// Without the source's privileges, every account could use these to act as the owner.
	return warnings, im.owner.execGenerated(`select
		format('revoke all on routine %s from public', oid::regprocedure)
		from pg_proc where prosecdef and proowner = 'app'::regrole`)
}

// createStaging keeps the source's encoding and sort order, unless spec.config chooses others.
func (im *importer) createStaging() (warnings []string, err error) {
	const create = "create database " + staging + " owner app template template0 "
	// The names of the locale columns depend on the version.
	locale, err := value[string](im.source, `select to_jsonb(d)::text from pg_database d
		where datname = current_database()`)
	if err != nil {
		return nil, err
	}
	config, err := os.ReadFile(os.Getenv("DB_CONFIG"))
	if err != nil {
		return nil, err
	}
	// This server quotes the values, because a superuser runs the statement.
	options, err := value[string](im.admin, `select
		format('encoding %L lc_collate %L lc_ctype %L', pg_encoding_to_char((d->>'encoding')::int),
			d->>'datcollate', d->>'datctype')
		|| case d->>'datlocprovider'
			when 'i' then format(' locale_provider icu icu_locale %L',
				coalesce(d->>'datlocale', d->>'daticulocale'))
			when 'b' then format(' locale_provider builtin builtin_locale %L', d->>'datlocale')
			else ' locale_provider libc' end
		|| coalesce(' icu_rules ' || quote_literal(d->>'daticurules'), '')
		from cast($1::text as jsonb) d`, locale)
	if err != nil {
		return nil, err
	}
	if localeSetting.Match(config) && !replacesSource() {
		warnings = []string{"The sort order can change, because spec.config replaces the source's " +
			options}
		options = ""
	}
	if err := im.admin.exec(create + options); err != nil {
		return nil, fmt.Errorf("Cannot create a database with the source's locale. Create the "+
			"Database again with another locale in spec.config: %w", err)
	}
	err = im.admin.exec("revoke all on database " + staging + ` from public;
		grant set on parameter session_replication_role to app`)
	return warnings, errors.Join(err, im.connectStaging())
}

// createExtensions installs those that a DatabaseObject could install as the superuser. The staging
// database is still empty, so their scripts cannot call anything that the source defines.
func (im *importer) createExtensions() error {
	extensions, err := records[struct {
		Name     string
		IsPublic bool
	}](im.source, `select extname::text, extnamespace::regnamespace::text = 'public'
		from pg_extension where extname not in ('pg_stat_statements', 'pg_cron') order by oid`)
	if err != nil {
		return err
	}
	available, err := column[string](im.admin, "select name::text from pg_available_extensions")
	if err != nil {
		return err
	}
	allowed, err := os.ReadFile("/db/lib/objects/allowed-extensions")
	if err != nil {
		return err
	}
	missing, wanted := []string{}, []string{"pg_stat_statements"}
	for _, it := range extensions {
		if !slices.Contains(available, it.Name) {
			missing = append(missing, it.Name)
		} else if it.IsPublic && slices.Contains(strings.Fields(string(allowed)), it.Name) {
			wanted = append(wanted, it.Name)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("This image lacks the extensions %s. Drop them at the source, or use an "+
			"image that contains them", summarize(missing))
	}
	return im.subscriber.execGenerated(`select
		format('create extension if not exists %I schema public cascade', unnest($1::text[]))`, wanted)
}

// postponeIndexes drops the indexes that nothing depends on and that their definition describes
// completely. Building them after the copy is several times faster than updating them.
func (im *importer) postponeIndexes() (err error) {
	im.Indexes, err = records[index](im.owner, withRelations+`
		select indexrelid::regclass::text, pg_get_indexdef(indexrelid)
		from pg_index join relation on oid = indrelid
		where relkind = 'r' and not (relispartition or indisunique or indisexclusion or indisclustered)
			and relreplident <> 'f' and obj_description(indexrelid, 'pg_class') is null
			and not exists (select from pg_attribute where attrelid = indexrelid and attstattarget >= 0)`)
	for _, it := range im.Indexes {
		err = errors.Join(err, im.owner.exec("drop index "+it.Name))
	}
	return err
}

func (im *importer) buildIndexes(announce func(name string)) error {
	for _, it := range im.Indexes {
		isMissing, err := value[bool](im.owner, "select to_regclass($1) is null", it.Name)
		if err == nil && isMissing {
			announce(it.Name)
			err = im.owner.exec(it.Definition)
		}
		if err != nil {
			return fmt.Errorf("cannot build the index %s: %w", it.Name, err)
		}
	}
	return nil
}
