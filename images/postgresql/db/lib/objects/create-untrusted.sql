-- Creates :extension in the schema public as the superuser.
--
-- The extension's script would run any function that the database owner has placed in that schema
-- under a suitable name. It therefore runs in an empty schema that takes the name public for the
-- duration of the transaction.
select set_config('backlot.extension', :'extension', false) \g /dev/null
-- PostGIS can take longer than a call of the verb. This statement continues without its client.
set statement_timeout = '5min';
set client_connection_check_interval = 0;
do $$
declare
  wanted text := current_setting('backlot.extension');
  required name[] := (select requires from pg_available_extensions
    join pg_available_extension_versions using (name)
    where name = wanted and version = default_version);
  original text := 'backlot_' || md5(gen_random_uuid()::text);
  extension pg_extension;
begin
  execute format('alter schema public rename to %I', original);
  create schema public;
  for extension in select * from pg_extension where extname = any (required) loop
    if extension.extnamespace <> original::regnamespace then
      raise 'the required extension % must be in the schema public', extension.extname;
    end if;
    -- As in the PostGIS manual. The schema has the same name again when the transaction ends.
    update pg_extension set extrelocatable = true where oid = extension.oid;
    execute format('alter extension %I set schema public', extension.extname);
    update pg_extension set extrelocatable = extension.extrelocatable where oid = extension.oid;
  end loop;

  set local search_path = public;
  execute format('create extension %I cascade', wanted);
  set local search_path = pg_catalog, pg_temp;

  for extension in select * from pg_extension where extnamespace = 'public'::regnamespace loop
    update pg_extension set extrelocatable = true where oid = extension.oid;
    execute format('alter extension %I set schema %I', extension.extname, original);
    update pg_extension set extrelocatable = extension.extrelocatable where oid = extension.oid;
  end loop;
  drop schema public;
  execute format('alter schema %I rename to public', original);
  if wanted = 'pg_cron' then
    grant usage on schema cron to pg_database_owner;
  end if;
end $$;
