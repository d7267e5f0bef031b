-- Defines the subquery :granted, which lists the access of the account :name by database.
-- The record is a role setting: only a superuser can change it, and it is dropped with the
-- database.
select format($$(select setdatabase as database, split_part(entry, '=', 2) as access,
    split_part(entry, '=', 3) as owner
  from pg_db_role_setting, unnest(setconfig) entry
  where setrole = %L::regrole and entry like 'backlot.access=%%') granted$$, quote_ident(:'name'))
  as granted \gset
