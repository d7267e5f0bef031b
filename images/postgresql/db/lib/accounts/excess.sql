-- Lists the databases in which the account :name has more access than :grants allow.
\ir granted.sql
select oid from :granted join pg_database on oid = database where datconnlimit <> -2
  and not string_to_array(:'grants', ' ')
    && array[access || ':database:' || datname, 'Write:database:' || datname];
