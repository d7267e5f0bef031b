-- Creates the three roles of the account :name and sets their passwords.
select :'name' || '_a' as a, :'name' || '_b' as b \gset
\set password_a `cat :'secrets'/a 2> /dev/null`
\set password_b `cat :'secrets'/b 2> /dev/null`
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
