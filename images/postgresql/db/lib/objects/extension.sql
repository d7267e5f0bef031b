-- Applies :act to :extension in :database and prints its state. Dependent objects prevent a drop.
select count(*) = 0 as is_missing, coalesce(min(pg_get_userbyid(datdba)), '') as owner,
  case when bool_or(rolsuper)
    then 'cannot manage extensions: a superuser owns the database ' || :'database'
    when count(*) = 0 and :'act' in ('create', 'apply')
      then 'there is no database ' || :'database'
    else '' end
  as why from pg_database join pg_roles on pg_roles.oid = datdba where datname = :'database' \gset
\ir ../accounts/refuse.sql
\if :is_missing
select '{"exists": false}';
\else
\set allowed `cat /db/lib/objects/allowed-extensions`
\connect :"database"
select case when :'act' in ('create', 'apply') and count(*) = 0
    then 'this image does not contain the extension ' || :'extension' else '' end as why,
  :'act' in ('create', 'apply') and min(installed_version) is null as creates,
  -- PostgreSQL does not trust these, but they give no access to files or to other databases.
  :'extension' = any (string_to_array(:'allowed', ' ')) as is_allowed
  from pg_available_extensions where name = :'extension' \gset
\ir ../accounts/refuse.sql
\if :is_allowed
\if :creates
-- The launcher of pg_cron runs unqualified SQL as the superuser, in a database whose owner can
-- define operators and set the search path. It reads the role's setting only when it starts.
select 'alter role postgres set search_path = pg_catalog, pg_temp',
  $$do 'begin perform pg_terminate_backend(pid, 5000) from pg_stat_activity
    where backend_type = ''pg_cron launcher''; end'$$
  where :'extension' = 'pg_cron' \gexec
\ir create-untrusted.sql
\endif
\else
set role :"owner";
select format('create extension %I schema %I', name, coalesce(schema, 'public'))
  from pg_available_extensions left join pg_available_extension_versions using (name)
  where :'creates' and name = :'extension' and version = default_version \gexec
\endif
-- A major upgrade changes the OID, and keeps the first one in the comment.
select coalesce(min(substring(obj_description(oid, 'pg_extension') from '\(backlot id (\d+)\)$')),
  min(oid::text), '') as actual_id from pg_extension where extname = :'extension' \gset
select format('drop extension %I', extname) from pg_extension
  where :'act' = 'drop' and extname = :'extension' and :'actual_id' = :'id' \gexec
select coalesce((select json_build_object('exists', true, 'id', :'actual_id')
  from pg_extension where extname = :'extension'), '{"exists": false}');
\endif
