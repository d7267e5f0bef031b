-- A grant Own that is taken back is not in force while the database is there.
select coalesce(min(format('it still owns the database %s. Drop that, or give it another owner',
    datname)), '') as why
  from pg_database where pg_get_userbyid(datdba) = :'name'
  and 'Own:database:' || datname <> all (string_to_array(:'grants', ' ')) \gset
\ir refuse.sql
