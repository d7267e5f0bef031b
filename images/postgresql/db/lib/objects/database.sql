-- Does :act with :database, and tells how it is then. Sessions keep it from being dropped.
select coalesce(min(format('the database %s belongs to %s', datname, datdba::regrole)), '') as why
  from pg_database where datname = :'database' and datdba <> 'app'::regrole
  and (:'act' <> 'drop' or oid::text = :'id') \gset
\ir ../accounts/refuse.sql
select format('create database %I owner app template template0', :'database')
  where :'act' = 'apply' and :'database' not in (select datname from pg_database) \gexec
select format('revoke all on database %I from public', datname)
  from pg_database where :'act' = 'apply' and datname = :'database' and datacl is null \gexec
select format('alter database %I connection limit %s', :'database', nullif(:'limit', '')::int)
  where :'act' = 'apply' and :'limit' <> '' \gexec
select format('drop database %I', datname)
  from pg_database where :'act' = 'drop' and datname = :'database' and oid::text = :'id' \gexec
select coalesce((select json_build_object('exists', true, 'id', oid::text,
    'values', json_build_object('connection_limit', datconnlimit::text))
  from pg_database where datname = :'database'), '{"exists": false}');
