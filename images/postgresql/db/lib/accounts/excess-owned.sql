-- Lists the databases that the account :name owns although :grants has no Own for them.
select coalesce(array_agg(oid), '{}') as excess from pg_database
  where pg_get_userbyid(datdba) = :'name' and datconnlimit <> -2
  and 'Own:database:' || datname <> all (string_to_array(:'grants', ' ')) \gset
-- The owner could otherwise prevent the revocation.
select format('alter database %I allow_connections true', datname) from pg_database
  where oid = any (:'excess') and not datallowconn \gexec
select unnest(:'excess'::oid[]);
