// Reads the source's catalog.

package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The relations that pg_dump defines, as the table `relation`.
const withRelations = `with relation as (
	select *, oid::regclass::text as name from pg_class c
	where oid >= 16384 and relpersistence <> 't' and relkind in ('r', 'p', 'm', 'v', 'S', 'f')
		and relnamespace <> 'information_schema'::regnamespace
		and not exists (select from pg_depend
			where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e')) `

type table struct {
	// Name and Columns are quoted SQL from the source. Never use them in a superuser's statement.
	Name, Columns string
	Bytes         int64
	// Whether logical replication copies the table. Otherwise the cutover does.
	Streamed bool
}

// Publishing a table without a usable replica identity would make UPDATE and DELETE fail at the
// source. Without a key, the subscriber compares whole rows, which not every type supports.
const tablesQuery = withRelations + `select name,
	coalesce((select string_agg(quote_ident(attname), ', ' order by attnum) from pg_attribute
		where attrelid = r.oid and attnum > 0 and not attisdropped and attgenerated = ''), ''),
	pg_table_size(oid),
	$1 and relpersistence = 'p' and case relreplident
		when 'f' then not exists (select from pg_attribute join pg_type t on t.oid = atttypid
			where attrelid = r.oid and attnum > 0 and (attgenerated <> ''
				or typtype <> 'e' and typname !~ '^_?(varchar|text|int[248]|uuid)$'
					and not exists (select from pg_opclass where opcintype = t.oid and opcdefault
						and opcmethod = (select oid from pg_am where amname = 'btree'))
					and not exists (select from pg_index
						where indrelid = r.oid and indisprimary and indimmediate)))
		else exists (select from pg_index where indrelid = r.oid and indisvalid and indimmediate
			and case relreplident when 'd' then indisprimary when 'i' then indisreplident end
			and not exists (select from pg_attribute
				where attrelid = r.oid and attnum = any (indkey) and attgenerated <> ''))
		end
	from relation r where relkind = 'r' order by name`

func filterTables(tables []table, streamed bool) []table {
	return slices.DeleteFunc(slices.Clone(tables), func(it table) bool {
		return it.Streamed != streamed
	})
}

func totalBytes(tables []table) (sum int64) {
	for _, it := range tables {
		sum += it.Bytes
	}
	return sum
}

func tableNames(tables []table) (names []string) {
	for _, it := range tables {
		names = append(names, it.Name)
	}
	return names
}

// listOnly formats the tables for a statement that must not include their descendants.
func listOnly(tables []table) string {
	return "only " + strings.Join(tableNames(tables), ", only ")
}

// summarize lists the first few names.
func summarize(names []string) string {
	const shown = 5
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}

// The OIDs reveal a table that was dropped and created again, which is no longer published.
const schemaQuery = withRelations + `, part (oid, definition) as (
		select oid, row(oid, relkind, relpersistence, relreplident, relrowsecurity,
			relforcerowsecurity, relpartbound)::text from relation
		union all select attrelid, row(attnum, attname, atttypid, atttypmod, attnotnull, attidentity,
			attgenerated, attcollation)::text from pg_attribute where attnum > 0 and not attisdropped
		union all select adrelid, row(adnum, adbin)::text from pg_attrdef
		union all select conrelid, row(oid, conname, convalidated, condeferrable)::text
			from pg_constraint
		union all select indrelid, row(indexrelid::regclass, indkey, indisunique, indisreplident,
			indexprs, indpred)::text from pg_index where indisvalid
		union all select inhrelid, inhparent::text from pg_inherits
		union all select tgrelid, t::text from pg_trigger t where not tgisinternal
		union all select polrelid, p::text from pg_policy p
		union all select seqrelid, s::text from pg_sequence s
		union all select ev_class, ev_action::text from pg_rewrite where oid >= 16384
	), object (name, definition) as (
		select name, definition from relation join part using (oid)
		union all select 'function ' || oid::regprocedure, row(prosrc, prosqlbody, proconfig,
			prorettype, prosecdef, provolatile, proargdefaults)::text
			from pg_proc where oid >= 16384 and pronamespace::regnamespace::text !~ '^pg_temp'
		union all select 'type ' || enumtypid::regtype, e::text from pg_enum e
		union all select 'type ' || contypid::regtype, oid::text from pg_constraint where contypid > 0
		union all select 'type ' || oid::regtype, row(typnotnull, typdefault)::text
			from pg_type where typtype in ('d', 'r')
		union all select 'type ' || reltype::regtype, row(attname, atttypid)::text
			from pg_class join pg_attribute on attrelid = oid where relkind = 'c'
		union all select 'schema ' || nspname, '' from pg_namespace where nspname !~ '^pg_'
		union all select 'extension ' || extname, extversion from pg_extension)
	select json_object_agg(name, digest) from (
		select name, sum(hashtextextended(definition, 0))::text as digest from object group by 1) it`

// requireSameSchema fails after DDL at the source, which logical replication does not carry.
func (im *importer) requireSameSchema() error {
	if im.IsOutdated {
		return errOutdated
	}
	current, err := value[map[string]string](im.source, schemaQuery)
	if err != nil {
		return err
	}
	changed := maps.Clone(im.Schema)
	maps.Copy(changed, current)
	maps.DeleteFunc(changed, func(name, _ string) bool { return im.Schema[name] == current[name] })
	if len(changed) > 0 {
		return refuse("the source's schema has changed during the import: %s. %s",
			summarize(slices.Sorted(maps.Keys(changed))), startOver)
	}
	return nil
}
