-- Ends the sessions of the account :name, and with them statements that were already authorized.
select pg_terminate_backend(pid, 1000) from pg_stat_activity
  where usename in (:'name' || '_a', :'name' || '_b') \g /dev/null
