-- Transfers the current database and the objects of the roles :from to the role :to.
-- The caller must commit. Until then the database keeps its owner, so a failed call is repeated.

-- One transaction for each relation: followers replay the locks, and crash if there are too many.
select format('alter table %s owner to %I', oid::regclass, :'to') from pg_class
  where relowner = any (string_to_array(:'from', ',')::regrole[]) and relpersistence <> 't'
    and relkind in ('r', 'p', 'v', 'm', 'f', 'S') order by relkind = 'S' \gexec
select format('alter type %s owner to %I', reltype::regtype, :'to') from pg_class
  where relowner = any (string_to_array(:'from', ',')::regrole[]) and relkind = 'c' \gexec
begin;
-- REASSIGN OWNED also transfers other databases, so their owners are restored afterwards.
select coalesce(string_agg(format('alter database %I owner to %s', datname, datdba::regrole), ';'),
    '') as restore_owners from pg_database
  where datname <> current_database() and datdba = any (string_to_array(:'from', ',')::regrole[])
  \gset
reassign owned by :from to :"to";
select :'restore_owners' \gexec
select format('revoke all on database %I from public, %s', current_database(), :'from') \gexec
