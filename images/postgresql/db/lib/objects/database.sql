-- Applies :act to :database and prints its state. Open sessions prevent a drop.
select coalesce(min(format('the database %s belongs to %s, not to the role app',
  datname, datdba::regrole)), '') as why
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
-- DROP DATABASE leaves an invalid database if it is interrupted during its checkpoint.
select 'checkpoint', format('drop database %I', datname)
  from pg_database where :'act' = 'drop' and datname = :'database' and oid::text = :'id' \gexec
select case when count(*) > 0 then 'an interrupted DROP DATABASE left the database invalid. '
    || 'Set deletionPolicy: Delete and delete this resource'
  else '' end as why from pg_database where datname = :'database' and datconnlimit = -2 \gset
\ir ../accounts/refuse.sql
select coalesce((select json_build_object('exists', true, 'id', oid::text,
    'values', json_build_object('connection_limit', datconnlimit::text))
  from pg_database where datname = :'database'), '{"exists": false}');
