-- Lists the databases that the account :name owns although :grants has no Own for them.
select oid from pg_database where pg_get_userbyid(datdba) = :'name' and datconnlimit <> -2
  and 'Own:database:' || datname <> all (string_to_array(:'grants', ' '));
