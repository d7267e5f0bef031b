-- Grants :access to :database directly to the account :name. Accounts share no role, because every
-- member of a role can act as it and drop its privileges.
select case :'access' when 'Read' then 'connect' else 'connect, temporary' end as entry,
  case :'access' when 'Read' then 'select' else 'select, insert, update, delete, truncate' end
  as tables, case :'access' when 'Read' then 'select' else 'select, update, usage' end as sequences,
  coalesce(min(pg_get_userbyid(datdba)), '') as owner,
  case when count(*) = 0 then 'there is no database ' || :'database'
    when bool_or(rolsuper) then 'cannot grant access: a superuser owns the database ' || :'database'
    else '' end
  as why from pg_database join pg_roles on pg_roles.oid = datdba where datname = :'database' \gset
\ir refuse.sql
\connect :"database"
\ir granted.sql
begin;
-- Grant once for each owner, so that what the owner revokes afterwards stays revoked.
select count(*) filter (where :'owner' in (owner, 'owner:' || owner)
    and access in (:'access', 'Write')) = 0 as is_new,
  greatest(max(access), :'access') || '=' || :'owner' as record
  from :granted join pg_database on oid = database where datname = :'database' \gset
\if :is_new
select format('grant usage on schema %I to %I', nspname, :'name')
  from pg_namespace where nspname !~ '^pg_' and nspname <> 'information_schema' \gexec
-- The superuser's tables are excluded.
select format('grant %s on %s to %I', string_agg(privilege, ', '), pg_class.oid::regclass, :'name')
  from pg_class join pg_roles on pg_roles.oid = relowner,
    string_to_table(case relkind when 'S' then :'sequences' else :'tables' end, ', ') privilege
  where relkind in ('r', 'p', 'v', 'm', 'f', 'S') and relpersistence <> 't' and not rolsuper
  group by pg_class.oid \gexec
-- The owner's grant may be revoked now and return later (disown.sql).
select string_agg(quote_ident(rolname), ', ') as owners from pg_roles
  where :'owner' in (rolname, 'owner:' || rolname) and (rolname <> :'name' or rolname = :'owner')
  \gset
alter default privileges for role :owners grant usage on schemas to :"name";
alter default privileges for role :owners grant :tables on tables to :"name";
alter default privileges for role :owners grant :sequences on sequences to :"name";
alter role :"name" in database :"database" set backlot.access = :'record';
\endif
grant :entry on database :"database" to :"name";
commit;
