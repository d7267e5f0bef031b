-- Disables the logins of accounts that are not in :kept, and ends their sessions on this member.
select coalesce(array_agg(oid), '{}') as logins, coalesce(array_agg(oid)
    filter (where left(rolname, -2) <> all (string_to_array(:'kept', E'\n'))), '{}') as gone
  from pg_roles where shobj_description(oid, 'pg_authid') = 'backlot login' \gset
-- An open transaction in which a role changes its own password would block ALTER ROLE.
select pg_terminate_backend(pid) from pg_locks join pg_stat_activity using (pid) where usesysid
  = any (:'logins') and relation = 'pg_authid'::regclass and mode <> 'AccessShareLock' \g /dev/null
select format('alter role %I nologin password null', rolname) from pg_roles
  where oid = any (:'gone') and rolcanlogin and not pg_is_in_recovery() \gexec
select pg_terminate_backend(pid, 1000) from pg_stat_activity where client_addr is not null
  and (usesysid = any (:'gone') or usename is null and usesysid > 0
    or usesysid = any (:'logins') and not has_database_privilege(usesysid, datid, 'connect'))
  \g /dev/null
