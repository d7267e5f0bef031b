-- Whether this database and the shared catalogs contain only objects from bootstrap and Accounts.
select not exists (
  select from pg_database where datname not in ('app', 'postgres', 'template0', 'template1')
  union all select from pg_roles where rolname not in ('app', 'postgres', 'replication')
    and rolname !~ '^pg_'
    and coalesce(shobj_description(oid, 'pg_authid'), '') !~ '^backlot '
  union all select from pg_shdepend
    where deptype = 'o' and dbid <> 0 and classid <> 'pg_default_acl'::regclass
  union all select from pg_prepared_xacts
  -- pg_shdepend does not list the superuser's objects.
  union all select from pg_largeobject_metadata
  union all select from (select tableoid, oid from pg_class
      union all select tableoid, oid from pg_proc
      union all select tableoid, oid from pg_type where typtype in ('d', 'e')
      union all select tableoid, oid from pg_namespace where nspname !~ '^pg_') it (class, id)
    where id >= 16384 and (class, id) not in (select classid, objid from pg_depend, pg_extension
      where refobjid = oid and deptype = 'e' and extname in ('pg_stat_statements', 'amcheck')));
