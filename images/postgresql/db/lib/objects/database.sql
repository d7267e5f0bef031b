-- Applies :act to :database and prints its state. Open sessions prevent a drop.
select coalesce(jsonb_object_agg(split_part(it, '=', 1), substring(it from '=(.*)')), '{}')
  as wanted from string_to_table(:'config', ' ') it \gset
select coalesce(:'wanted'::jsonb ->> 'connection_limit', '') as limit \gset
select coalesce(min(format('the database %s belongs to %s, not to the role app',
  datname, datdba::regrole)), '') as why
  from pg_database where datname = :'database' and datdba <> 'app'::regrole
  and (:'act' <> 'drop' or oid::text = :'id') \gset
\ir ../accounts/refuse.sql
select format('create database %I owner app template template0 %s', :'database',
    (select string_agg(case key when 'connection_limit' then 'connection limit ' || value::int
      else format('%I %L', key, value) end, ' ') from jsonb_each_text(:'wanted')))
  where :'act' in ('create', 'apply')
  and :'database' not in (select datname from pg_database) \gexec
select format('revoke all on database %I from public', datname)
  from pg_database where :'act' in ('create', 'apply') and datname = :'database' and datacl is null
  and datconnlimit <> -2 \gexec
-- A value that PostgreSQL has only normalized is reported as it was requested.
select coalesce(jsonb_object_agg(key, case when is_same then wanted else actual end), '{}')
    as values,
  coalesce(min(format('the %s of the database %s is %s and cannot be changed. Revert the change',
    key, datname, actual)) filter (where :'act' = 'apply' and not is_same), '') as why
  from pg_database, lateral (values ('encoding', pg_encoding_to_char(encoding)::text),
    ('locale', case datlocprovider when 'b' then datlocale else datcollate end),
    ('icu_locale', coalesce(datlocale, 'unset')),
    ('locale_provider', case datlocprovider when 'b' then 'builtin' when 'i' then 'icu'
      else 'libc' end)) settings (key, actual)
  join jsonb_each_text(:'wanted') requested (key, wanted) using (key),
  lateral (select case key when 'encoding' then pg_char_to_encoding(wanted::name) = encoding
    else translate(lower(wanted), '-_', '') = translate(lower(actual), '-_', '') end) it (is_same)
  where datname = :'database' \gset
\ir ../accounts/refuse.sql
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
    'values', :'values'::jsonb || jsonb_build_object('connection_limit', datconnlimit::text))
  from pg_database where datname = :'database'), '{"exists": false}');
