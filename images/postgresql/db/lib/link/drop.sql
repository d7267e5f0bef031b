-- Drops the link's role.
select format('drop owned by %1$I; drop role %1$I; select true::text', rolname) from pg_roles
  where rolname = :'user' \gexec
