%% Writes a backup as length-prefixed terms: the definitions, then each queue.
%%
%% Invariant: no queue receives a command. A consumer would hide messages from others and count as a
%% delivery, so messages are read directly from storage. This depends on the record layouts of this
%% exact broker version. No queue waits for the backup's reader.
-module(backlot_backup).
-export([write/1, messages/2, inside/2]).
-include_lib("rabbit_common/include/rabbit.hrl").
-define(BATCH_BYTES, 262144).

%% Returns warnings.
write(Path) ->
    {ok, Socket} = gen_tcp:connect({local, Path}, 0, [binary, {active, false}]),
    Out = {node(), Socket},
    {atomic, {Definitions, Queues, Warnings}} = mnesia:transaction(fun definitions/0),
    send(Out, lists:map(fun frame/1, Definitions)),
    [queue(Q, Out) || Q <- Queues],
    send(Out, frame(whole)),
    % Closing at once could drop what a slow reader has not taken yet.
    ok = gen_tcp:shutdown(Socket, write),
    {error, closed} = gen_tcp:recv(Socket, 0),
    Warnings.

frame(Term) ->
    Bytes = term_to_binary(Term, [deterministic, {minor_version, 2}]),
    <<(byte_size(Bytes)):32, Bytes/binary>>.
send({Node, Socket}, Bytes) ->
    erpc:call(Node, gen_tcp, send, [Socket, Bytes]) =:= ok orelse
        throw(backlot:fail(30, 'BackupFailed', "the backup stream was closed by its reader")).
%% Gathers small frames.
add(Frame, {Out, Batch}) when byte_size(Batch) < ?BATCH_BYTES ->
    {Out, <<Batch/binary, Frame/binary>>};
add(Frame, Full) -> add(Frame, flush(Full)).
flush({Out, Batch}) -> send(Out, Batch), {Out, <<>>}.

%% The broker's own export is unsuitable: it is not a consistent snapshot, contains password hashes,
%% and omits internal exchanges and argument types.
definitions() ->
    All = fun(Table) -> lists:sort(mnesia:select(Table, [{'_', [], ['$_']}])) end,
    Table = fun rabbit_binary_generator:generate_table/1,
    Texts = fun(Tags) -> lists:map(fun rabbit_data_coercion:to_binary/1, Tags) end,
    % Streams come first, because queues may dead-letter into them during a restore.
    {Streams, Others} = lists:partition(
        fun(Q) -> amqqueue:get_type(Q) =:= rabbit_stream_queue end,
        [Q || Q <- All(rabbit_durable_queue), amqqueue:get_exclusive_owner(Q) =:= none,
              not backlot_link:owns(Q)]),
    Queues = Streams ++ Others,
    Exchanges = [X || X = #exchange{name = #resource{name = <<_, _/binary>>}}
                          <- All(rabbit_exchange), not backlot_link:owns(X)],
    Kept = maps:from_keys([X#exchange.name || X <- Exchanges] ++
                          lists:map(fun amqqueue:get_name/1, Queues), true),
    Parameters = lists:flatmap(fun backlot_link:without/1, All(rabbit_runtime_parameters)),
    Own = [<<"policy">>, <<"operator_policy">>, <<"vhost-limits">>],
    {[{vhost, vhost:get_name(V), maps:update_with(tags, Texts, [], vhost:get_metadata(V))}
      || V <- All(rabbit_vhost)] ++
     [{user, internal_user:get_username(U), Texts(internal_user:get_tags(U)),
       internal_user:get_limits(U)} || U <- All(rabbit_user)] ++
     [{permission, User, VHost, Configure, Write, Read}
      || {_, {_, User, VHost}, {_, Configure, Write, Read}} <- All(rabbit_user_permission)] ++
     [{topic_permission, User, VHost, X, Write, Read}
      || {_, {_, {_, User, VHost}, X}, {_, _, Write, Read}} <- All(rabbit_topic_permission)] ++
     [{global, atom_to_binary(Key), Value} || {_, Key, Value} <- Parameters, is_atom(Key),
      not lists:member(Key, [cluster_name, internal_cluster_id, imported_definition_hash])] ++
     [{parameter, VHost, Kind, Name, Value}
      || {_, {VHost, Kind, Name}, Value} <- Parameters, lists:member(Kind, Own)] ++
     [{exchange, Name, atom_to_binary(Type), IsDurable, AutoDelete, IsInternal, Table(Args)}
      || #exchange{name = Name, type = Type, durable = IsDurable, auto_delete = AutoDelete,
                   internal = IsInternal, arguments = Args} <- Exchanges] ++
     [{queue, amqqueue:get_name(Q), amqqueue:is_auto_delete(Q), Table(amqqueue:get_arguments(Q))}
      || Q <- Queues] ++
     [{binding, From, Key, To, Table(Args)}
      || {_, {_, From, Key, To, Args}, _} <- lists:umerge(All(rabbit_route),
                                                          All(rabbit_durable_route)),
         is_map_key(From, Kept), is_map_key(To, Kept)],
     Queues,
     [<<"not backed up: ", Kind/binary, " ", Name/binary, " in ", VHost/binary>>
      || {_, {VHost, Kind, Name}, _} <- Parameters, not lists:member(Kind, Own)]}.

queue(Q, Out) ->
    Name = amqqueue:get_name(Q),
    send(Out, frame({contents, Name})),
    try
        {ok, Now} = rabbit_amqqueue:lookup(Name),
        Server = server(amqqueue:get_pid(Now)),
        Node = case Server of {_, There} -> There; Pid -> node(Pid) end,
        erpc:call(Node, ?MODULE, messages, [amqqueue:set_pid(Now, Server), Out])
    catch Class:Reason when Class =/= throw ->
        % Ignore a queue that was deleted during the backup.
        mnesia:dirty_read(rabbit_durable_queue, Name) =:= [] orelse backlot:later(
            [backlot:name(Q), io_lib:format(" cannot be read now: ~0P", [Reason, 15])])
    end.
%% For a quorum queue, returns the leader after verifying that it has all confirmed messages.
server(Pid) when is_pid(Pid) -> Pid;
server(Member) ->
    {ok, _, Leader} = ra:consistent_query(Member, fun erlang:is_tuple/1, 30000),
    Leader.

%% Runs on the queue's member and outlives a killed verb. `prepare` cleans up after a crash.
messages(Q, Out) ->
    Dir = "/data/backup/" ++ integer_to_list(erlang:unique_integer([positive])) ++ "/",
    ok = filelib:ensure_dir(Dir),
    try
        flush(case amqqueue:get_type(Q) of
            rabbit_stream_queue -> stream(amqqueue:get_pid(Q), {Out, <<>>});
            rabbit_quorum_queue -> quorum(element(1, amqqueue:get_pid(Q)), Dir, {Out, <<>>}, 5);
            rabbit_classic_queue -> classic(Q, Dir ++ "messages", {Out, <<>>})
        end)
    after file:del_dir_r(Dir)
    end.

message(#basic_message{exchange_name = X, routing_keys = Keys, content = Content,
                       is_persistent = IsPersistent}) ->
    #content{properties_bin = Properties, payload_fragments_rev = Parts} =
        rabbit_binary_generator:ensure_content_encoded(Content, rabbit_framing_amqp_0_9_1),
    frame({message, X, Keys, IsPersistent, Properties, iolist_to_binary(lists:reverse(Parts))}).

%% Runs Fun(State) -> {Answer, State} inside a server, between two of its messages. An exception
%% leaves the state unchanged. Unlike sys:replace_state, this does not copy the state to the caller.
inside(Server, Fun) ->
    Ref = monitor(process, Server, [{alias, reply_demonitor}]),
    Server ! {system, {backlot_nobody, Ref}, {replace_state, fun(State) ->
        try Fun(State) of {Answer, New} -> Ref ! {Ref, {ok, Answer}}, New
        catch _:Reason -> Ref ! {Ref, {error, Reason}}, State
        end
    end}},
    receive
        {Ref, {ok, Answer}} -> Answer;
        {Ref, {error, Reason}} -> error(Reason);
        {'DOWN', Ref, _, _, Reason} -> error(Reason)
    end.

%% Reads up to the writer's current last chunk, waiting for each chunk to be committed.
stream(Writer, Batch) ->
    case maps:get(node(), osiris_writer:query_replication_state(Writer)) of
        {-1, _} -> Batch;
        {Last, _} ->
            % osiris:init_reader would leave a counter behind.
            Context = gen_batch_server:call(Writer, get_reader_context),
            {ok, Log} = osiris_log:init_offset_reader(first, Context#{options => #{}}),
            try chunks(Log, Last, Batch, 300) after osiris_log:close(Log) end
    end.
chunks(Log, Last, Batch, Tries) ->
    Next = osiris_log:next_offset(Log),
    case Next > Last orelse osiris_log:read_chunk(Log) of
        true -> Batch;
        {ok, {_, Next, _, Header, Data, Trailer}, Rest} ->
            % The epoch counts the source's elections. The restored stream starts at 1.
            <<Before:16/binary, _:64, After/binary>> = Header,
            Chunk = <<Before/binary, 1:64, After/binary, Data/binary, Trailer/binary>>,
            chunks(Rest, Last, add(frame({chunk, Chunk}), Batch), Tries);
        {ok, _, _} -> error(truncated_by_retention);
        {end_of_stream, Rest} when Tries > 0 ->
            timer:sleep(100),
            chunks(Rest, Last, Batch, Tries - 1);
        {end_of_stream, _} -> error(no_majority);
        {error, Reason} -> error(Reason)
    end.

%% A quorum queue's state refers to log entries. Entries on disk are pinned with hard links. Entries
%% in memory are copied immediately, with a retry if they were just flushed to disk.
quorum(Server, Dir, Batch, Tries) ->
    {Indexes, Low, Cache, Memory, Files} = inside(Server, fun(S) -> {hold(S, Dir), S} end),
    try maps:from_list([{I, entry(case Cache of
                                      #{I := Entry} -> Entry;
                                      _ -> hd(element(1, ra_log_reader:read(I, I, Memory)))
                                  end)} || <<I:64>> <= Indexes, I >= Low]) of
        Recent -> entries(Indexes, Recent, Files, Batch)
    catch _:_ when Tries > 0 ->
        ok = file:del_dir_r(Dir),
        ok = file:make_dir(Dir),
        quorum(Server, Dir, Batch, Tries - 1)
    end.
entries(<<>>, _, Files, Batch) -> ra_log_reader:close(Files), Batch;
entries(<<I:64, Indexes/binary>>, Recent, Files, Batch) when is_map_key(I, Recent) ->
    entries(Indexes, Recent, Files, add(map_get(I, Recent), Batch));
entries(<<I:64, Indexes/binary>>, Recent, Files, Batch) ->
    {[Entry = {I, _, _}], _, Rest} = ra_log_reader:read(I, I, Files),
    entries(Indexes, Recent, Rest, add(entry(Entry), Batch)).
entry({_, _, {'$usr', _, Command, _}}) -> message(rabbit_fifo:get_msg(Command)).

hold({_, Process}, Dir) ->
    #{machine_state := Fifo, log := {ra_log, _, _, Last, _, _, _, Cache, _, Reader, _}} =
        element(3, Process),
    {ra_log_reader, {cfg, Id, _, Source, Open, Closed, _}, _, Segments, _} = Reader,
    [ok = file:make_link(filename:join(Source, File), Dir ++ File) || {_, _, File} <- Segments],
    % In this order: an open table may be closed meanwhile.
    InOpen = [From || {_, From, _, _} <- ra_log_reader:open_mem_table_lookup(Reader)],
    InClosed = [From || {_, _, From, _, _} <- ra_log_reader:closed_mem_tables(Reader)],
    % The second reader has no id, and so finds nothing in memory.
    Tables = #{open_mem_tbls => Open, closed_mem_tbls => Closed},
    {indexes(Fifo), lists:min([Last + 1 | maps:keys(Cache)] ++ InOpen ++ InClosed), Cache,
     ra_log_reader:init(Id, Dir, 0, 1, [], Tables),
     ra_log_reader:init(<<>>, Dir, 0, 1, Segments, Tables)}.
%% Unacknowledged messages, requeued messages and unconfirmed dead letters come first.
indexes({rabbit_fifo, _, Ready, _, Returned, _, _, _, _, Active, _, Dead, _, _, Waiting, _, _,
         _}) ->
    {rabbit_fifo_dlx, Worker, Discarded, _, _, _} = Dead,
    Sent = case Worker of {dlx_consumer, _, _, Map, _} -> maps:values(Map); undefined -> [] end,
    Held = [Message || {_, Consumer} <- maps:to_list(Active) ++ Waiting,
                       Message <- maps:values(element(5, Consumer))],
    Taken = Held ++ lqueue:to_list(Returned) ++
        lists:map(fun erlang:tl/1, Sent ++ lqueue:to_list(Discarded)),
    Add = fun([I | _], Indexes) -> <<Indexes/binary, I:64>> end,
    lqueue:fold(Add, lists:foldl(Add, <<>>, lists:sort(Taken)), Ready).

%% Only its own process can read a classic queue, in one pass, as for a mirror sync. It writes to a
%% file, so that its clients wait only for the disk and not for the backup's reader.
classic(Q, File, Batch) ->
    [{_, Count}, {_, Bytes}] = rabbit_amqqueue:info(Q, [messages, message_bytes]),
    Room = rabbit_disk_monitor:get_disk_free() - rabbit_disk_monitor:get_disk_free_limit(),
    Count =:= 0 orelse Bytes + 512 * Count < Room orelse throw(backlot:fail(30, 'NoRoom',
        [backlot:name(Q), ": not enough disk space to back it up. Raise spec.storage.size."])),
    ok = inside(amqqueue:get_pid(Q), fun(Process) ->
        Queue = element(4, Process),
        {ok, Copy} = file:open(File, [write, raw, binary, delayed_write]),
        Write = fun(Message, _, _, ok) -> {cont, file:write(Copy, message(Message))};
                   (_, _, _, Error) -> {stop, Error}
                end,
        try (element(5, Queue)):fold(Write, ok, element(6, Queue)) of
            {Result, Store} -> {case Result of ok -> file:close(Copy); _ -> Result end,
                                setelement(4, Process, setelement(6, Queue, Store))}
        after file:close(Copy)
        end
    end),
    {ok, Copy} = file:open(File, [read, raw, binary]),
    try pour(Copy, Batch) after file:close(Copy) end.
pour(File, Batch) ->
    case file:read(File, ?BATCH_BYTES) of
        {ok, Bytes} -> pour(File, add(Bytes, Batch));
        eof -> Batch
    end.
