-- Updates :extension as the superuser. As in db/lib/objects/create-untrusted.sql, its script runs
-- in schemas that contain no objects of other roles.
select set_config('backlot.extension', :'extension', false) \g /dev/null
do $$
declare
  wanted pg_extension := (select it from pg_extension it
    where extname = current_setting('backlot.extension'));
  involved oid[] := wanted.oid || array(select refobjid from pg_depend
    where objid = wanted.oid and classid = 'pg_extension'::regclass and refclassid = classid);
  fixed oid[] := array(select oid from pg_extension where not extrelocatable);
  prefix text := 'backlot_' || md5(gen_random_uuid()::text);
  namespaces pg_namespace[] := array(select it from pg_namespace it where nspname <> 'pg_catalog'
    and oid in (select extnamespace from pg_extension where oid = any (involved)));
  namespace pg_namespace;
  moved name;
begin
  update pg_extension set extrelocatable = true where oid = any (fixed);
  foreach namespace in array namespaces loop
    execute format('alter schema %I rename to %I', namespace.nspname, prefix || namespace.oid);
    execute format('create schema %I', namespace.nspname);
    for moved in select extname from pg_extension
      where oid = any (involved) and extnamespace = namespace.oid
    loop
      execute format('alter extension %I set schema %I', moved, namespace.nspname);
    end loop;
  end loop;
  if exists (select from pg_depend member join pg_shdepend owner using (classid, objid)
      join pg_database on pg_database.oid = dbid join pg_roles on pg_roles.oid = owner.refobjid
    where member.deptype = 'e' and member.refobjid = any (involved) and owner.deptype = 'o'
      and datname = current_database() and not rolsuper)
  then
    raise 'it contains objects that the superuser does not own';
  end if;

  execute format('alter extension %I update', wanted.extname);

  set local search_path = pg_catalog, pg_temp;
  update pg_extension set extrelocatable = true where oid = any (fixed);
  foreach namespace in array namespaces loop
    for moved in select extname from pg_extension
      where extnamespace = quote_ident(namespace.nspname)::regnamespace
    loop
      execute format('alter extension %I set schema %I', moved, prefix || namespace.oid);
    end loop;
    execute format('drop schema %I', namespace.nspname);
    execute format('alter schema %I rename to %I', prefix || namespace.oid, namespace.nspname);
  end loop;
  update pg_extension set extrelocatable = false where oid = any (fixed);
end $$;
