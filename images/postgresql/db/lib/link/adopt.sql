-- The data says whose passwords it has, from before any peer can copy it. The peer's are replaced,
-- and sessions that came in with them end.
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
comment on database postgres is null; -- what `account` has noted
\set unmarked true
\endif
\if :unmarked
alter role replication set backlot.cluster = :'uid';
\echo true
\endif
commit;
select pg_terminate_backend(pid) from pg_stat_activity -- who came back meanwhile
  where :'peers' and client_addr is not null and backend_type = 'client backend' \g /dev/null
