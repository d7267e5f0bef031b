-- Describes one database of the old cluster as JSON. :new_icu identifies the new server's ICU.
-- pg_upgrade records the new versions of predefined collations, which hides that they changed.
with recursive collations as (
  select oid, collprovider as provider, collisdeterministic as is_deterministic,
    collversion <> pg_collation_actual_version(oid) as is_outdated
  from pg_collation where collprovider <> 'd' and oid in (select refobjid from pg_depend
    where refclassid = 'pg_collation'::regclass
    union select oid from pg_collation where oid < 12000)
  union all
  select '"default"'::regcollation::oid, datlocprovider, true,
    datcollversion <> pg_database_collation_actual_version(oid)
  from pg_database where datname = current_database()
),
reordered as (
  select * from collations where is_outdated or provider = 'i' and (:icu) <> :'new_icu'
),
-- Case mapping follows the server's Unicode version. Since PostgreSQL 18, text search and pg_trgm
-- use the database's provider instead of libc.
recased as (select oid from reordered union select oid from collations where provider <> 'c'),
-- Matches a stored expression whose result can change. That includes the output of stemmers.
expressions (pattern) as (
  select format(':inputcollid (%1$s) |:inputcollids \(o[ \d]* (%1$s)\M|:funcid (%2$s) ',
    (select string_agg(oid::text, '|') from recased),
    (select string_agg(oid::text, '|') from pg_proc
      where proname ~ '^(normalize|is_normalized|unicode_assigned|(jsonb?_)?to_tsvector)$'))
),
type_parts (whole, part, part_collation) as (
  select oid, greatest(typelem, typbasetype), 0::oid from pg_type
  union all select reltype, atttypid, attcollation
    from pg_attribute join pg_class on oid = attrelid where reltype <> 0 and attnum > 0
  union all select unnest(array[rngtypid, rngmultitypid]), rngsubtype, rngcollation from pg_range
  union all select 'jsonb'::regtype, 0, '"default"'::regcollation
),
-- These types compare text, although their columns have no collation.
reordered_types (oid) as (
  select whole from type_parts where part_collation in (select oid from reordered)
  union select whole from type_parts join reordered_types on part = oid
),
indexes as (
  select class.oid::int8, class.oid::regclass::text as name, relpersistence = 'u' as unlogged,
    pg_relation_filepath(indexrelid) as file, pg_relation_filepath(indrelid) as "tableFile"
  from pg_index join pg_class class on class.oid = indexrelid join pg_am on pg_am.oid = relam,
    expressions
  where class.oid >= 16384 and relkind = 'i' and relpersistence <> 't' and indisvalid and indisready
    and (indcollation::oid[] && array(select oid from reordered)
      or concat(indexprs, indpred) ~ pattern
      or exists (select from pg_attribute where atttypid in (table reordered_types)
        and (amname, atttypid) <> ('gin', 'jsonb'::regtype)
        and (attrelid = indexrelid or attrelid = indrelid and attnum = any (indkey)))
      or exists (select from pg_opclass where oid = any (indclass) and (opcname ~ 'gist_+ltree'
        or opcname ~ 'trgm|citext' and '"default"'::regcollation in (table recased)))
      -- The body of a user's function can use any collation.
      or exists (select from pg_depend join pg_proc on pg_proc.oid = refobjid
          join pg_language on pg_language.oid = prolang
        where (classid, objid, refclassid) = (class.tableoid, class.oid, pg_proc.tableoid)
          and lanpltrusted)
      -- These depend on a counter in the control file, which pg_upgrade resets.
      or relpersistence = 'u' and amname = 'gist')
),
stored_results (name) as (
  select format('materialized view %s', ev_class::regclass)
    from pg_rewrite join pg_class on pg_class.oid = ev_class, expressions
    where relkind = 'm' and ev_action::text ~ replace(pattern, ':inputcollid ', 'coll(id|Oid) ')
  union all select format('column %s.%I', adrelid::regclass, attname)
    from pg_attrdef join pg_attribute on (attrelid, attnum) = (adrelid, adnum), expressions
    where attgenerated <> '' and adbin::text ~ pattern
  union all select format('constraint %I', conname)
    from pg_constraint, expressions where oid >= 16384 and conbin::text ~ pattern
)
select json_build_object(
  'relations', (select count(*) from pg_class where oid >= 16384),
  'catalogFiles', array(select pg_relation_filepath(oid) from pg_class
    where oid < 16384 and relkind in ('r', 'i', 't') and not relisshared
      and relname not in ('pg_largeobject', 'pg_largeobject_loid_pn_index')),
  'indexes', array(select to_json(indexes) from indexes order by oid),
  'extensions', array(select json_build_object('oid', oid::int8, 'name', extname,
      'version', extversion, 'owner', extowner::int8) from pg_extension order by oid),
  'blockers', array(select format('Rows of %s in the database %I could be in the wrong partition, '
      'because the collation of its key changes. Partition it with COLLATE "C", or import the '
      'data into a new Database.', partrelid::regclass, current_database())
    from pg_partitioned_table, expressions
    where partcollation::oid[]
        && array(select oid from reordered where partstrat = 'r' or not is_deterministic)
      or partexprs::text ~ pattern
      or exists (select from pg_attribute where attrelid = partrelid and attnum = any (partattrs)
        and atttypid in (table reordered_types))),
  'warnings', array(select format('Sorting, case mapping or stemming can change for objects in the '
      'database %I (%s in total). Refresh or check them after the upgrade: %s.',
      current_database(), count(*),
      array_to_string((array_agg(name order by name))[:10], ', '))
    from stored_results having count(*) > 0));
