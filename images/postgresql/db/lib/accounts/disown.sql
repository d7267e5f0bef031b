-- Ends the grant Own of the account :name on the current database. The data goes to a role that
-- cannot log in, until the same account receives Own again.
select ('owner:' || :'name')::name as to,
  format('%I,%I,%I', :'name', :'name' || '_a', :'name' || '_b') as from \gset
select format('create role %I', :'to') where to_regrole(quote_ident(:'to')) is null \gexec
-- The account's own transactions could block the transfer.
\ir end-sessions.sql
begin;
\ir transfer.sql
-- The account could still write through privileges that it granted as the owner.
select format('revoke %s from public, %s cascade', privileges, :'from') from (
    select 'insert, update, delete, truncate, trigger on ' || oid::regclass, relowner
      from pg_class where relkind in ('r', 'p', 'v', 'f')
    union all select 'execute on routine ' || oid::regprocedure, proowner
      from pg_proc where prosecdef) objects (privileges, owner)
  where owner = quote_ident(:'to')::regrole \gexec
-- Its Read or Write privileges were transferred too, and must be granted again.
alter role :"name" in database :"DBNAME" reset backlot.access;
commit;
\ir end-sessions.sql
