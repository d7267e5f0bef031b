-- Describes the old cluster as JSON. Names are hexadecimal, because they can have any encoding.
select json_build_object(
  'databases', array(select json_build_object('oid', oid::int8,
      'hexName', encode(textsend(datname), 'hex'), 'bytes', pg_database_size(oid))
    from pg_database where datallowconn and datconnlimit <> -2 order by oid),
  'blockers', array(
    select format('The transaction %L is prepared. Run COMMIT PREPARED or ROLLBACK PREPARED.', gid)
      from pg_prepared_xacts
    union all select format('The database %I is invalid. Run DROP DATABASE again.', datname)
      from pg_database where datconnlimit = -2
    union all select format('The database %I refuses connections. Allow them, or drop it.', datname)
      from pg_database where not datallowconn and datname <> 'template0'
    union all select format('The name %I contains a line break. Rename the database.', datname)
      from pg_database where datname ~ '[\r\n]'
    union all select format('The tablespace %I is not supported. Drop it.', spcname)
      from pg_tablespace where oid >= 16384
    union all select 'An import is in progress. Complete or cancel it.'
      where exists (select from pg_database where datname = 'backlot_import')
        or exists (select from pg_subscription where subname ~ '^backlot_import_')),
  'warnings', array(
    select format('The subscription %I pauses during the upgrade. Check that its publisher '
      'retains enough WAL.', subname) from pg_subscription
    union all select format('The upgrade discards ALTER SYSTEM SET %s. Move it to spec.config.',
      name) from pg_file_settings where sourcefile like '%/postgresql.auto.conf'));
