-- Reduces the access of the account :name in this database to Read, if :grants has it, or to none.
\ir granted.sql
select 'Read:database:' || datname = any (string_to_array(:'grants', ' ')) as keeps_read, datname,
  quote_ident(:'name')::regrole::oid as account, 'Read=' || owner as record
  from :granted join pg_database on oid = database where datname = current_database() \gset
-- The account's own transactions could block the changes.
\ir end-sessions.sql
begin;
select format('revoke %s on %s from %I cascade', string_agg(privilege_type, ', '), object, :'name')
  from (select 'table ' || oid::regclass, relacl, relowner from pg_class
    union all select 'schema ' || oid::regnamespace, nspacl, nspowner from pg_namespace
      where not :'keeps_read'
    union all select format('database %I', datname), datacl, datdba from pg_database
      where datname = :'datname') objects (object, acl, owner), aclexplode(acl)
  where grantee = :account and owner <> :account
    and not (:'keeps_read' and privilege_type in ('SELECT', 'CONNECT')) group by object \gexec
select format('alter default privileges for role %s revoke %s on %s from %I', defaclrole::regrole,
    privilege_type, kind, :'name')
  from pg_default_acl join (values ('r', 'tables'), ('S', 'sequences'), ('n', 'schemas'))
    kinds (code, kind) on code = defaclobjtype::text, aclexplode(defaclacl)
  where grantee = :account and defaclrole <> :account
    and not (:'keeps_read' and (privilege_type = 'SELECT' or kind = 'schemas')) \gexec
\if :keeps_read
alter role :"name" in database :"datname" set backlot.access = :'record';
\else
alter role :"name" in database :"datname" reset backlot.access;
\endif
commit;
\ir end-sessions.sql
