-- Whoever is not among :kept is locked out, and loses its sessions: each member has its own.
select coalesce(array_agg(oid), '{}') as logins, coalesce(array_agg(oid)
    filter (where left(rolname, -2) <> all (string_to_array(:'kept', E'\n'))), '{}') as gone
  from pg_roles where shobj_description(oid, 'pg_authid') = 'backlot login' \gset
-- An open transaction that changes the own password would keep us from changing it.
select pg_terminate_backend(pid) from pg_locks join pg_stat_activity using (pid) where usesysid
  = any (:'logins') and relation = 'pg_authid'::regclass and mode <> 'AccessShareLock' \g /dev/null
select format('alter role %I nologin password null', rolname) from pg_roles
  where oid = any (:'gone') and rolcanlogin and not pg_is_in_recovery() \gexec
select pg_terminate_backend(pid, 1000) from pg_stat_activity where client_addr is not null
  and (usesysid = any (:'gone') or usename is null and usesysid > 0
    or usesysid = any (:'logins') and not has_database_privilege(usesysid, datid, 'connect'))
  \g /dev/null
