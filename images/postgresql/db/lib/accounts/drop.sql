-- The roles of the account :name, all or none. PostgreSQL refuses while they own anything.
select 'drop role ' || string_agg(quote_ident(rolname), ', ') from pg_roles
  where (rolname, shobj_description(oid, 'pg_authid')) in ((:'name', 'backlot account'),
    (:'name' || '_a', 'backlot login'), (:'name' || '_b', 'backlot login')) \gexec
