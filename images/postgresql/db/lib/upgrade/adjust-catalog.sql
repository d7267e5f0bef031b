-- Completes the catalog of a converted database. It must read no user table, because the old
-- cluster still shares those files.

-- See prepareTemplate in pgmember/upgrade.go.
select 'drop extension if exists pg_stat_statements'
  where not :'extensions'::jsonb @> '[{"name": "pg_stat_statements"}]' \gexec

-- pg_upgrade gives each extension a new OID, and the superuser as its owner. The OID identifies a
-- DatabaseObject (db/lib/objects/extension.sql).
select format('comment on extension %I is %L', name,
    concat(description, ' (backlot id ', old.oid, ')'))
  from json_to_recordset(:'extensions') old (name name, oid oid)
    join pg_extension new on extname = name, obj_description(new.oid, 'pg_extension') description
  where concat(description) !~ '\(backlot id \d+\)$' and name <> 'plpgsql' \gexec
with owned as (
  update pg_extension set extowner = owner
  from json_to_recordset(:'extensions') previous (name name, owner oid)
  where extname = name and extowner <> owner returning oid, owner
)
insert into pg_shdepend
  select pg_database.oid, 'pg_extension'::regclass, owned.oid, 0, 'pg_authid'::regclass, owner, 'o'
  from owned, pg_database where datname = current_database();

select format('alter collation %s refresh version', oid::regcollation) from pg_collation
  where case when oid >= 16384 then collversion <> pg_collation_actual_version(oid) end \gexec
select format('alter database %I refresh collation version', datname) from pg_database
  where datname = current_database() and datcollversion is not null \gexec
