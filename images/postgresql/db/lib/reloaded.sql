-- Waits for the configuration reload, which a session processes only between statements.
select pg_conf_load_time() = :'before' as waits from pg_sleep(0.01) \gset
\if :waits
\i /db/lib/reloaded.sql
\endif
