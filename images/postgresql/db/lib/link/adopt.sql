-- Records which cluster the passwords belong to, before any peer can copy the data. Replaces the
-- peer's passwords, and terminates the sessions that logged in with them.
select count(*) = 0 as unmarked, count(*) filter (where it <> 'backlot.cluster=' || :'uid') > 0
  as peers from pg_roles, unnest(rolconfig) it
  where rolname = 'replication' and it like 'backlot.cluster=%' \gset
begin;
\if :peers
\set app `cat :'secrets'/app/current`
\set replication `cat :'secrets'/replication/current`
select pg_terminate_backend(pid) from pg_stat_activity
  where client_addr is not null and backend_type = 'client backend' \g /dev/null
alter role app password :'app';
alter role replication password :'replication';
select format('alter role %I nologin password null', rolname) from pg_roles
  where shobj_description(oid, 'pg_authid') = 'backlot login' \gexec
comment on database postgres is null; -- the state that `account` recorded
\set unmarked true
\endif
\if :unmarked
alter role replication set backlot.cluster = :'uid';
\echo true
\endif
commit;
select pg_terminate_backend(pid) from pg_stat_activity -- clients that have reconnected
  where :'peers' and client_addr is not null and backend_type = 'client backend' \g /dev/null
