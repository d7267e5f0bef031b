-- Transfers the current database and the objects of the roles :from to the role :to.
-- Run it in a transaction.
-- REASSIGN OWNED also transfers other databases, so their owners are restored afterwards.
select coalesce(string_agg(format('alter database %I owner to %s', datname, datdba::regrole), ';'),
    '') as restore_owners from pg_database
  where datname <> current_database() and datdba = any (string_to_array(:'from', ',')::regrole[])
  \gset
reassign owned by :from to :"to";
select :'restore_owners' \gexec
select format('revoke all on database %I from public, %s', current_database(), :'from') \gexec
