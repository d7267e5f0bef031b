-- Makes the account :name the owner of :database, unless another role owns it.
select format('create database %I owner %I template template0', :'database', :'name')
  where :'database' not in (select datname from pg_database) \gexec
-- Takes back what a revocation has transferred, also if that was interrupted.
select holder as from, :'name' as to, coalesce(datdba = holder or pg_get_userbyid(datdba) = :'name'
    and exists (select from pg_shdepend where (dbid, refobjid) = (pg_database.oid, holder)
      and classid = 'pg_class'::regclass), false) as was_revoked
  from pg_database, to_regrole(quote_ident('owner:' || :'name')) holder
  where datname = :'database' \gset
\if :was_revoked
\connect :"database"
\ir transfer.sql
commit;
\endif
select coalesce(min(format('the database %s belongs to %s. Request Write access', datname,
    datdba::regrole)), '') as why
  from pg_database where datname = :'database' and pg_get_userbyid(datdba) <> :'name' \gset
\ir refuse.sql
revoke all on database :"database" from public;
