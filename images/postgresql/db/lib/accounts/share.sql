-- The account :name gets :access to :database, by a role that all with this grant are members of.
select :'access' || ':database:' || :'database' as share,
  case :'access' when 'Read' then 'connect' else 'connect, temporary' end as entry,
  case :'access' when 'Read' then 'select' else 'select, insert, update, delete, truncate' end
  as tables, case :'access' when 'Read' then 'select' else 'all' end as sequences,
  coalesce(min(pg_get_userbyid(datdba)), '') as owner,
  case when count(*) = 0 then 'there is no database ' || :'database'
    when bool_or(rolsuper) then 'the database ' || :'database' || ' is a superuser''s' else '' end
  as why from pg_database join pg_roles on pg_roles.oid = datdba where datname = :'database' \gset
\ir refuse.sql
\connect :"database"
begin;
select format('create role %I', :'share') where to_regrole(quote_ident(:'share')) is null \gexec
-- Once for each owner: what that one revokes afterwards stays so.
select not exists (select from pg_default_acl, aclexplode(defaclacl) where
  pg_get_userbyid(defaclrole) = :'owner' and pg_get_userbyid(grantee) = :'share') as is_new \gset
\if :is_new
select format('grant usage on schema %I to %I', nspname, :'share')
  from pg_namespace where nspname !~ '^pg_' and nspname <> 'information_schema' \gexec
-- Not what is the superuser's own.
select format('grant %s %s to %I', case relkind when 'S' then :'sequences' || ' on sequence'
    else :'tables' || ' on table' end, pg_class.oid::regclass, :'share')
  from pg_class join pg_roles on pg_roles.oid = relowner
  where relkind in ('r', 'p', 'v', 'm', 'f', 'S') and relpersistence <> 't' and not rolsuper \gexec
alter default privileges for role :"owner" grant usage on schemas to :"share";
alter default privileges for role :"owner" grant :tables on tables to :"share";
alter default privileges for role :"owner" grant :sequences on sequences to :"share";
\endif
grant :entry on database :"database" to :"share";
grant :"share" to :"name";
commit;
