-- Creates the three roles of the account :name and sets their passwords.
select :'name' || '_a' as a, :'name' || '_b' as b \gset
-- A new salt would disconnect the clients of poolers.
select coalesce(min(salt) filter (where rolname = :'a'), '') as salt_a,
  coalesce(min(salt) filter (where rolname = :'b'), '') as salt_b
  from pg_authid, substring(rolpassword from ':([A-Za-z0-9+/]{22}==)\$') salt \gset
\set password_a `pgmember verifier :'secrets'/a :'salt_a'`
\set has_failed :SHELL_ERROR
\set password_b `pgmember verifier :'secrets'/b :'salt_b'`
select case when :has_failed or :SHELL_ERROR then 'cannot hash the passwords' else '' end
  as why \gset
\ir refuse.sql
select coalesce(min('the role ' || rolname || ' already exists. Choose another username'), '')
  as why from pg_roles where rolname in (:'name', :'a', :'b')
  and shobj_description(oid, 'pg_authid') is distinct from
    case rolname when :'name' then 'backlot account' else 'backlot login' end \gset
\ir refuse.sql
begin;
select format('create role %I', it) from unnest(array[:'name', :'a', :'b']) it
  where it not in (select rolname from pg_roles) \gexec
comment on role :"name" is 'backlot account';
select format('comment on role %I is %L', it, 'backlot login'),
    format('grant %I to %I', :'name', it), format('alter role %I set role = %L', it, :'name'),
    format('alter role %I %s password %L valid until ''infinity''', it,
      case password when '' then 'nologin' else 'login' end, nullif(password, ''))
  from (values (:'a', :'password_a'), (:'b', :'password_b')) logins (it, password) \gexec
commit;
