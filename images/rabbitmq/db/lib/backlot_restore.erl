%% Loads a backup from backlot_backup into a new single broker that has no clients.
%%
%% Invariant: messages go directly to their queues, so bindings never route them a second time.
-module(backlot_restore).
-export([load/1]).
-include_lib("rabbit_common/include/rabbit.hrl").
-define(BY, ?INTERNAL_USER).

load(Path) ->
    % Delete the queues of an earlier attempt. All other definitions are idempotent.
    [{ok, _} = rabbit_amqqueue:delete(Q, false, false, ?BY) || Q <- rabbit_amqqueue:list()],
    {ok, File} = file:open(Path, [read, raw, binary, read_ahead]),
    {ok, <<"backlot rabbitmq 1\n">>} = file:read_line(File),
    load(next(File), File),
    % Streams are not flushed by the broker.
    "0\n" = os:cmd("sync -f /data; echo $?").

next(File) ->
    {ok, <<Size:32>>} = file:read(File, 4),
    {ok, Bytes} = file:read(File, Size),
    binary_to_term(Bytes, [safe]).

load(whole, _) -> ok;
load({contents, Name}, File) -> load(contents(Name, next(File), File), File);
load(Definition, File) ->
    try ok = define(Definition)
    catch _:Reason -> failed(io_lib:format("cannot restore ~0P. Check that `plugins` matches the "
                                           "source's setting: ~0P", [Definition, 20, Reason, 20]))
    end,
    load(next(File), File).
failed(Message) -> throw(backlot:fail(31, 'RestoreFailed', Message)).

define({vhost, Name, Metadata = #{tags := Tags}}) ->
    ok = rabbit_vhost:add(Name, ?BY),
    Set = fun(_) -> Metadata#{tags := lists:map(fun binary_to_atom/1, Tags)} end,
    {atomic, _} = mnesia:transaction(fun() -> rabbit_vhost:update_metadata(Name, Set) end),
    ok;
%% `app` and `admin` keep the new database's passwords. Other users get a hash that matches nothing.
define({user, Name, Tags, Limits}) ->
    Hash = case rabbit_auth_backend_internal:lookup_user(Name) of
        {ok, User} -> internal_user:get_password_hash(User);
        {error, not_found} -> <<>>
    end,
    rabbit_auth_backend_internal:put_user(
        #{name => Name, tags => Tags, limits => Limits, password_hash => base64:encode(Hash),
          hashing_algorithm => atom_to_binary(rabbit_password:hashing_mod())}, ?BY),
    ok;
define({permission, User, VHost, Configure, Write, Read}) ->
    rabbit_auth_backend_internal:set_permissions(User, VHost, Configure, Write, Read, ?BY);
define({topic_permission, User, VHost, X, Write, Read}) ->
    rabbit_auth_backend_internal:set_topic_permissions(User, VHost, X, Write, Read, ?BY);
define({global, Name, Value}) -> rabbit_runtime_parameters:set_global(Name, Value, ?BY);
define({parameter, VHost, Kind, Name, Value})
  when Kind =:= <<"policy">>; Kind =:= <<"operator_policy">>; Kind =:= <<"vhost-limits">> ->
    Fields = lists:keydelete(<<"backlot-id">>, 1, rabbit_data_coercion:to_proplist(Value)),
    rabbit_runtime_parameters:set_any(VHost, Kind, Name, Fields, ?BY);
define({exchange, Name, Type, IsDurable, AutoDelete, IsInternal, Args}) ->
    #exchange{} = rabbit_exchange:declare(Name, rabbit_exchange:check_type(Type), IsDurable,
                                          AutoDelete, IsInternal, table(Args), ?BY),
    ok;
define({queue, Name, AutoDelete, Args}) ->
    {Verdict, _} = rabbit_amqqueue:declare(Name, true, AutoDelete, table(Args), none, ?BY),
    true = lists:member(Verdict, [new, existing]),  % plugins declare some
    ok;
define({binding, From, Key, To, Args}) ->
    Binding = #binding{source = From, key = Key, destination = To, args = table(Args)},
    case rabbit_binding:add(Binding, ?BY) of
        {error, {resources_missing, _}} -> ok;  % its queue has expired already
        Result -> Result
    end.
table(Bytes) -> rabbit_binary_parser:parse_table(Bytes).

%% Restores a queue's contents and returns the next term.
contents(Name, First = {chunk, <<_:24/binary, Offset:64, _/binary>>}, File) ->
    % Publishing would assign new offsets and timestamps. The idle writer loads these files when it
    % restarts.
    {ok, Q} = rabbit_amqqueue:lookup(Name),
    Config = amqqueue:get_type_state(Q),
    {ok, {-1, _}} = await(fun() -> tail(Name) end, "a restored stream did not start"),
    Dir = osiris_log:directory(Config),
    ok = file:del_dir_r(Dir),
    Log = osiris_log:init((maps:with([name, max_segment_size_bytes], Config))#{
        dir => Dir, epoch => 1, initial_offset => Offset}, acceptor),
    {Next, {_, {_, Last, _}}} = chunks(First, Log, File),
    ok = osiris_writer:stop(Config),
    await(fun() -> {ok, {Tail, _}} = tail(Name), true = Tail >= Last end,
        "a stream did not load its restored messages"),
    Next;
contents(Name, First = {message, _, _, _, _, _}, File) ->
    {Batch, Next} = batch(First, File, 1048576),
    room(),
    try enqueue(rabbit_amqqueue:lookup(Name), Batch)
    catch error:Reason -> rabbit_amqqueue:exists(Name) andalso error(Reason)  % else it has expired
    end,
    contents(Name, Next, File);
contents(_, Next, _) -> Next.

chunks({chunk, Chunk}, Log, File) ->
    room(),
    chunks(next(File), osiris_log:accept_chunk(Chunk, Log), File);
chunks(Next, Log, _) -> osiris_log:close(Log), {Next, osiris_log:tail_info(Log)}.
tail(Name) ->
    {ok, Q} = rabbit_amqqueue:lookup(Name),
    maps:find(node(), osiris_writer:query_replication_state(amqqueue:get_pid(Q))).

batch({message, X, Keys, IsPersistent, Properties, Body}, File, Bytes) when Bytes > 0 ->
    Content = #content{class_id = 60, properties = none, properties_bin = Properties,
                       protocol = rabbit_framing_amqp_0_9_1, payload_fragments_rev = [Body]},
    Message = #basic_message{exchange_name = X, routing_keys = Keys, id = rabbit_guid:gen(),
                             content = rabbit_binary_parser:ensure_content_decoded(Content),
                             is_persistent = IsPersistent},
    {Batch, Next} = batch(next(File), File, Bytes - byte_size(Body) - byte_size(Properties) - 512),
    {[Message | Batch], Next};
batch(Next, _, _) -> {[], Next}.

%% Bypasses length limits, which the source may have exceeded with unacknowledged messages. A quorum
%% queue rejects only registered publishers.
enqueue({ok, Q}, Batch) ->
    Server = amqqueue:get_pid(Q),
    case amqqueue:get_type(Q) of
        rabbit_quorum_queue ->
            [ra:pipeline_command(Server, rabbit_fifo:make_enqueue(undefined, undefined, Message),
                                 N, normal) || {N, Message} <- lists:enumerate(Batch)],
            confirms(length(Batch));
        rabbit_classic_queue ->
            Limits = limits(Server, {undefined, undefined}),
            [gen_server2:cast(Server, {deliver, rabbit_basic:delivery(false, true, Message, N),
                                       false}) || {N, Message} <- lists:enumerate(Batch)],
            confirms(length(Batch)),
            limits(Server, Limits)
    end.
confirms(0) -> ok;
confirms(Count) ->
    receive
        {'$gen_cast', {queue_event, _, {_, {applied, Done}}}} ->
            confirms(Count - length([ok || {_, ok} <- Done]));
        {'$gen_cast', {queue_event, _, {confirm, Done, _}}} -> confirms(Count - length(Done))
    after 120000 -> error(messages_are_not_confirmed)
    end.
%% Swaps max_length and max_bytes in a classic queue's process, and returns the old values.
limits(Server, {Length, Bytes}) ->
    backlot_backup:inside(Server, fun(Process) ->
        Queue = element(4, Process),
        {{element(20, Queue), element(21, Queue)},
         setelement(4, Process, setelement(20, setelement(21, Queue, Bytes), Length))}
    end).

%% Waits for resource alarms to clear, as a publisher would.
room() ->
    await(fun() -> [] = rabbit_alarm:get_alarms() end,
        "a resource alarm blocks the restore. Add memory or storage").
await(Fun, Else) -> await(Fun, Else, 1200).
await(_, Else, 0) -> failed(Else);
await(Fun, Else, Tries) ->
    try Fun() catch _:_ -> timer:sleep(100), await(Fun, Else, Tries - 1) end.
