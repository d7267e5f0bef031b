-- The database :database is that of the account :name. Nobody's is taken away.
select format('create database %I owner %I template template0', :'database', :'name')
  where :'database' not in (select datname from pg_database) \gexec
select datdba::regrole as from, :'name' as to,
    pg_get_userbyid(datdba) = ('owner:' || :'name')::name as was_revoked
  from pg_database where datname = :'database' \gset
\if :was_revoked
\connect :"database"
begin;
\ir transfer.sql
commit;
\endif
select coalesce(min(format('the database %s belongs to %s. Ask for Write', datname,
    datdba::regrole)), '') as why
  from pg_database where datname = :'database' and pg_get_userbyid(datdba) <> :'name' \gset
\ir refuse.sql
revoke all on database :"database" from public;
