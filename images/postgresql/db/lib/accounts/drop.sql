-- Revokes the privileges of the account :name in this database. With :last, also drops its roles.
select coalesce(array_agg(oid), '{}') as oids, coalesce(string_agg(quote_ident(rolname), ', '), '')
  as roles from pg_roles where (rolname, shobj_description(oid, 'pg_authid')) in ((:'name',
  'backlot account'), (:'name' || '_a', 'backlot login'), (:'name' || '_b', 'backlot login'),
  (('owner:' || :'name')::name, 'backlot owner')) \gset
-- DROP OWNED also deletes data, so it runs only if the roles own no objects.
select 'drop owned by ' || :'roles' where :'roles' <> '' and not exists (select from pg_shdepend
  where refobjid = any (:'oids') and deptype = 'o' and classid <> 'pg_default_acl'::regclass) \gexec
select 'drop role ' || :'roles' where :'roles' <> '' and :last \gexec
