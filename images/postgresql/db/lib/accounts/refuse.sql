-- Raises the error :why, unless that is empty.
select format('do $$ begin raise ''%%'', %L; end $$', :'why') where :'why' <> '' \gexec
