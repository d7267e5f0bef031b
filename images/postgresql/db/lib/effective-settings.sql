-- Prints the output of `reconfigure` for the live settings :keys. The second line lists those that
-- no loaded library defines.
\set request `cat "$DB_REQUEST"`
with written as (select distinct on (name) name, setting from pg_file_settings
    order by name, seqno desc),
  server as (select lower(name) as name, source, pending_restart from pg_settings),
  -- This session overrides some settings, so their values come from the file.
  effective as (select key, server.name is null as is_undefined,
      case source when 'client' then written.setting else current_setting(key, true) end as value
    from string_to_table(:'keys', E'\n') key
      left join server on server.name = lower(key) left join written on written.name = lower(key)
    where key !~ '^(blue_green_source|logical_replication|protect_unlogged_tables)$'
      and key !~ '^(app_role|pg_hba)\.'
    union all select key, false, pg_has_role('replication', 'app', 'usage')::text
      from string_to_table(:'keys', E'\n') key where key = 'blue_green_source'
    union all select key, false, current_setting('backlot.' || key, true)
      from string_to_table(:'keys', E'\n') key where key = 'allowed_clients'
    union all select 'protect_unlogged_tables', false, :'protect_unlogged_tables'
    union all select key, false, to_jsonb(pg_roles) ->> case key when 'logical_replication'
        then 'rolreplication' else replace(key, 'app_role.', 'rol') end
      from string_to_table(:'keys', E'\n') key, pg_roles
      where key ~ '^(logical_replication$|app_role\.)' and rolname = 'app'),
  -- A removed key is only in appliedConfig.
  pending as (select distinct key from unnest(array['config', 'appliedConfig']) map,
      jsonb_object_keys(:'request'::jsonb -> map) key
    where lower(key) in (select name from server where pending_restart))
select jsonb_build_object('certificate', nullif(:'served', ''),
    'values', coalesce(jsonb_object_agg(key, value), '{}'),
    'pendingRestart', array(select key from pending order by 1))::text
  || E'\n' || coalesce(string_agg(key, ', ' order by key) filter (where is_undefined), '')
from effective where value is not null;
