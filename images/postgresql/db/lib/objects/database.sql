-- Does :act with :database, and tells how it is then. Sessions keep it from being dropped.
select coalesce(min(format('the database %s belongs to %s', datname, datdba::regrole)), '') as why
  from pg_database where datname = :'database' and datdba <> 'app'::regrole
  and (:'act' <> 'drop' or oid::text = :'id') \gset
\ir ../accounts/refuse.sql
select format('create database %I owner app template template0 connection limit %s', :'database',
    coalesce(nullif(:'limit', '')::int, -1))
  where :'act' in ('create', 'apply')
  and :'database' not in (select datname from pg_database) \gexec
select format('revoke all on database %I from public', datname)
  from pg_database where :'act' in ('create', 'apply') and datname = :'database' and datacl is null
  and datconnlimit <> -2 \gexec
select format('alter database %I connection limit %s', :'database', nullif(:'limit', '')::int)
  where :'act' = 'apply' and :'limit' <> '' \gexec
-- A drop that is cut off in its own checkpoint leaves a database that nobody can open.
select 'checkpoint', format('drop database %I', datname)
  from pg_database where :'act' = 'drop' and datname = :'database' and oid::text = :'id' \gexec
select case when count(*) > 0 then 'it is half dropped. Set deletionPolicy: Delete, and delete this'
  else '' end as why from pg_database where datname = :'database' and datconnlimit = -2 \gset
\ir ../accounts/refuse.sql
select coalesce((select json_build_object('exists', true, 'id', oid::text,
    'values', json_build_object('connection_limit', datconnlimit::text))
  from pg_database where datname = :'database'), '{"exists": false}');
