-- Reverts suspend-functions.sql.
drop function pg_catalog.backlot_suspend cascade;
update pg_proc set prolang = split_part(prosrc, ' ', 7)::oid,
  prosrc = convert_from(decode(split_part(prosrc, ' ', 8), 'hex'), getdatabaseencoding())
-- The trigger skips these functions, so a user could have written the same text.
where prokind in ('f', 'w') and prorettype <> 'event_trigger'::regtype
  and prosrc ~ '^begin return null; end -- suspended ';
