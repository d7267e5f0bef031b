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
\connect :"database"
set role :"owner";
select format('create extension %I schema %I', name, coalesce(schema, 'public'))
  from pg_available_extensions left join pg_available_extension_versions using (name)
  where :'act' in ('create', 'apply') and name = :'extension' and version = default_version
  and installed_version is null \gexec
select format('drop extension %I', extname)
  from pg_extension where :'act' = 'drop' and extname = :'extension' and oid::text = :'id' \gexec
select coalesce((select json_build_object('exists', true, 'id', oid::text)
  from pg_extension where extname = :'extension'), '{"exists": false}');
\endif
