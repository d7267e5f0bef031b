%% The verbs that need the engine, run inside its virtual machine (db/lib/ask): they read RabbitMQ's
%% own state, and cost a few milliseconds.
%%
%% Invariant: the broker runs only on a volume with the file `member`, which `found` and `join`
%% write last. Without it the machine waits, so that no start makes a second cluster.
-module(backlot).
-export([boot/0, verb/4, knows/1, inquire/1, is_member/0, drop/2, fail/3, later/1, name/1]).
-define(DIR, "/data/rabbitmq/").
-define(RESTORED, "/data/restored").
-define(REPLICAS, 3).

boot() ->
    {ok, _} = application:ensure_all_started(ssl),
    backlot_tls:take(backlot_tls:stage()),
    backlot_accounts:boot("/run/db/accounts"),
    backlot_federation:boot(),
    {ok, _} = application:ensure_all_started(rabbitmq_prelaunch),
    spawn(fun halt_if_boot_hangs/0),
    is_member() andalso rabbit:boot().

%% If a peer could not resolve this pod's name at first, the boot can wait in global:sync/0 forever
%% (rabbitmq-server issue 6034). A restart by the agent ends that. The timeout exceeds net_ticktime,
%% after which an unresponsive peer no longer delays the call.
halt_if_boot_hangs() ->
    timer:sleep(5000),
    SyncHangs = fun() -> rpc:call(node(), global, sync, [], 40000) =:= {badrpc, timeout} end,
    % The boot can finish while the call waits.
    case catch rabbit:is_booting() andalso SyncHangs() andalso rabbit:is_booting() of
        true ->
            io:format(standard_error, "The boot hangs in global:sync/0. Restarting.~n", []),
            halt(1);
        _ -> halt_if_boot_hangs()
    end.

%% Answers the exit code; the result is in the file.
verb(Verb, RequestFile, ResultFile, Scratch) ->
    {ok, Text} = file:read_file(RequestFile),
    Request = rabbit_json:decode(Text),
    {Exit, Result} = try
        lists:member(Verb, [found, join, leave, forget, rebalance]) andalso alone(),
        handle(Verb, Request#{scratch => Scratch})
    catch
        throw:{Code, Answer} when is_integer(Code) -> {Code, Answer};
        error:{erpc, _} -> fail(11, 'NotNow', "another member does not answer");
        _:Reason -> fail(31, 'EngineError', io_lib:format("~0P", [Reason, 40]))
    end,
    ok = file:write_file(ResultFile ++ ".new", rabbit_json:encode(Result)),
    ok = file:rename(ResultFile ++ ".new", ResultFile),
    Exit.

%% Work goes on in the machine when the verb that began it is killed.
alone() ->
    try register(backlot_change, self())
    catch error:badarg -> throw(fail(12, 'Busy', "an earlier call is still at work"))
    end.

done(Changed) -> done(Changed, null).
done(Changed, Output) -> {0, #{changed => Changed, output => Output}}.
fail(Exit, Code, Message) -> {Exit, #{error => #{code => Code, message => text(Message)}}}.
later(Message) -> throw(fail(11, 'NotNow', Message)).
blocker(Q, Reason, Hint) -> #{object => name(Q), reason => text(Reason), hint => text(Hint)}.
text(Text) -> unicode:characters_to_binary(Text).

is_member() -> filelib:is_regular(?DIR "member").
%% Images from before standard 0.2 compare the content with who they are.
become_member(#{<<"cluster">> := #{<<"uid">> := Uid}}) ->
    ok = file:write_file(?DIR "member.new", [Uid, " ", atom_to_binary(node())], [sync]),
    ok = file:rename(?DIR "member.new", ?DIR "member").

%% Starts the broker on an empty database: alone, or in the cluster of the given node.
start_blank(Nodes) ->
    _ = file:del_dir_r(?DIR "mnesia"),
    _ = application:load(rabbit),  % else loading it later would bring the defaults back
    ok = application:set_env(rabbit, cluster_nodes, {Nodes, disc}, [{persistent, true}]),
    ok = rabbit:boot().

%% Loading may outlast the call that began it, so a failure is kept for one later call too.
load() ->
    case persistent_term:get(backlot_failure, none) of
        none -> ok;
        {Kind, Why} -> persistent_term:erase(backlot_failure), erlang:raise(Kind, Why, [])
    end,
    filelib:is_regular(?RESTORED) orelse
        throw(fail(30, 'RestoreFailed', "the backup is not on the volume any more")),
    try backlot_restore:load(?RESTORED)
    catch Class:Reason ->
        persistent_term:put(backlot_failure, {Class, Reason}),
        erlang:raise(Class, Reason, [])
    end.

%% Where there are streams, as in a copy, their coordinator takes in new members twice a minute. A
%% client that used a stream here before that would start a second one.
coordinate(_, 0) -> ok;
coordinate(Peer, Tries) ->
    case whereis(rabbit_stream_coordinator) =:= undefined andalso
         ra:members({rabbit_stream_coordinator, Peer}) of
        {ok, _, Leader} ->
            ra:cast_aux_command(Leader, maybe_resize_coordinator_cluster),
            timer:sleep(200),
            coordinate(Peer, Tries - 1);
        _ -> ok
    end.

%% Of two coordinators, the one that stays would lack the majority to drop the other.
resign([Peer]) ->
    Name = rabbit_stream_coordinator,
    case whereis(Name) =:= undefined orelse ra:remove_member({Name, Peer}, {Name, node()}) of
        true -> ok;
        {ok, _, _} -> ok;
        {error, not_member} -> ok;
        _ -> later("the coordinator of streams does not let this member go yet")
    end;
resign(_) -> ok.

%% Ids, nodes and states of all members.
members(#{<<"members">> := Members}) ->
    [{Id, binary_to_atom(<<"rabbit@", Name/binary>>), State}
     || #{<<"id">> := Id, <<"name">> := Name, <<"state">> := State} <- Members].
%% Nodes of the others that stay.
peers(Request) -> [Node || {_, Node, <<"joined">>} <- members(Request), Node =/= node()].
running(Nodes) -> [Node || Node <- Nodes, lists:member(Node, rabbit_mnesia:cluster_nodes(running))].
%% A broker without a majority pauses itself, so one that runs speaks for the cluster.
serving() -> rabbit:is_running() orelse later("the broker starts, or lacks a majority").
%% Asked by other members: whether the cluster has a node.
knows(Node) ->
    case rabbit:is_running() of
        true -> lists:member(Node, rabbit_mnesia:cluster_nodes(all));
        false -> unknown
    end.
%% For `prepare`, in a machine of its own: ends with 23 if the first that can tell lacks the node.
inquire([Node | Others]) ->
    Ask = fun(_, Said) when is_boolean(Said) -> Said;
             (Other, _) -> rpc:call(Other, ?MODULE, knows, [Node], 3000)
          end,
    halt(case lists:foldl(Ask, unknown, Others) of false -> 23; _ -> 0 end).

%% A peer that serves, and whether the cluster has this member.
ask(Request) ->
    Peers = peers(Request),
    Answers = lists:zip(Peers, erpc:multicall(Peers, ?MODULE, knows, [node()], 4000)),
    case [{Peer, IsKnown} || {Peer, {ok, IsKnown}} <- Answers, is_boolean(IsKnown)] of
        [] -> later("no other member serves");
        [First | _] -> First
    end.

handle(found, Request = #{<<"cluster">> := Cluster}) ->
    IsNew = not is_member(),
    IsNew andalso begin
        true = maps:get(<<"founding">>, Cluster, false),
        rabbit:is_running() orelse start_blank([]),
        maps:get(<<"restored">>, maps:get(<<"volume">>, Request, #{}), false) andalso load(),
        % The broker also runs when it could not read the accounts (db/lib/definitions.json).
        [_ | _] = rabbit_auth_backend_internal:list_user_permissions(<<"app">>),
        become_member(Request)
    end,
    _ = file:delete(?RESTORED),
    done(IsNew, #{engineId => node()});
handle(backup, #{scratch := Scratch}) ->
    serving(),
    Begin = calendar:system_time_to_rfc3339(os:system_time(second), [{offset, "Z"}]),
    Warnings = backlot_backup:write(Scratch ++ "/backup"),
    {0, #{output => #{position => text(Begin)}, warnings => lists:sublist(Warnings, 20)}};
handle(join, Request) ->
    IsNew = not is_member(),
    IsNew andalso begin
        {Peer, IsKnown} = ask(Request),
        rabbit:is_running() orelse begin
            % An earlier attempt was cut off. No client saw that broker, but queues may count on it.
            IsKnown andalso erpc:call(Peer, ?MODULE, drop, [node(), false]),
            backlot_federation:expect(Request),
            start_blank([Peer])
        end,
        % Read from the peer: a broker that is not listed there is alone.
        true = erpc:call(Peer, ?MODULE, knows, [node()]),
        coordinate(Peer, 50),
        become_member(Request)
    end,
    done(IsNew, #{engineId => node()});
handle(leave, Request) ->
    {Peer, IsKnown} = ask(Request),
    IsKnown andalso begin
        rabbit:is_running() andalso begin
            strip(node(), running(peers(Request)), false),
            resign(peers(Request)),
            rabbit:stop(),
            timer:sleep(1000)  % others notice it a moment later
        end,
        try erpc:call(Peer, ?MODULE, drop, [node(), false])
        catch throw:Refused -> ok = rabbit:boot(), throw(Refused)
        end
    end,
    _ = file:delete(?DIR "member"),
    done(IsKnown);
% Asked for members that are lost with their volume.
handle(forget, Request = #{<<"subject">> := Subject}) ->
    {_, Node, _} = lists:keyfind(Subject, 1, members(Request)),
    done(drop(Node, true));
handle(rebalance, Request) ->
    serving(),
    Stay = [node() | running(peers(Request))],
    Queues = [Q || Q <- queues(), amqqueue:get_type(Q) =/= rabbit_classic_queue],
    Results = [Result || Q <- Queues, Result <- spread(Q, Stay)],
    case [Error || {error, Error} <- Results] of
        [] when Results =:= [] -> done(false);
        [] -> _ = rabbit_amqqueue:rebalance(quorum, <<".*">>, <<".*">>), done(true);
        _ -> {10, #{progress => #{fraction => 0.5, note => <<"queues lack replicas">>}}}
    end;
handle(membership, Request) ->
    serving(),
    All = lists:sort(rabbit_mnesia:cluster_nodes(all)),
    Ids = maps:from_list([{Node, Id} || {Id, Node, _} <- members(Request)]),
    done(false, #{version => integer_to_binary(erlang:phash2(All)), members => [
        #{id => maps:get(Node, Ids, null), engineId => Node, vote => true,
          up => running([Node]) =/= []} || Node <- All]});
handle('can-disrupt', Request = #{<<"params">> := #{<<"members">> := Wanted}}) ->
    serving(),
    Needs = [{Id, critical(Node)} || {Id, Node, _} <- members(Request), lists:member(Id, Wanted)],
    Allowed = lists:sublist([Id || {Id, []} <- Needs], 1),
    Blockers = [blocker(Q, ["without ", Id, " it has no majority"], "wait for its replicas")
                || Allowed =:= [], {Id, Queues} <- Needs, Q <- Queues],
    {0, #{output => #{allowed => Allowed}, blockers => lists:sublist(Blockers, 10)}};
handle('pre-stop', Request) ->
    IsDrained = rabbit:is_running() andalso maps:get(<<"reason">>, Request) =/= <<"stopAll">>,
    IsDrained andalso begin  % until the next start
        rabbit_maintenance:suspend_all_client_listeners(),
        timer:sleep(1000),  % for those who came for one message
        rabbit_maintenance:drain()
    end,
    done(IsDrained);
% Also for a broker that starts later in this machine.
handle(reconfigure, Request = #{scratch := Scratch}) ->
    {ok, Wanted} = file:consult(Scratch ++ "/live"),
    Changed = [Key || {Key, Value} <- Wanted, application:get_env(rabbit, Key) =/= {ok, Value}],
    [application:set_env(rabbit, Key, Value, [{persistent, true}]) || {Key, Value} <- Wanted],
    rabbit:is_running() andalso begin
        #{vm_memory_high_watermark := Memory, disk_free_limit := Disk} = maps:from_list(Wanted),
        vm_memory_monitor:set_vm_memory_high_watermark(Memory),
        rabbit_disk_monitor:set_disk_free_limit(Disk)
    end,
    Values = maps:from_list([{Key, text(io_lib:format("~0p", [Value]))} || {Key, Value} <- Wanted]),
    Stage = binary_to_atom(maps:get(<<"tls">>, Request, <<"Disabled">>)),
    IsOther = backlot_tls:take(Stage),
    Served = [{certificate, backlot_tls:certificate()} || Stage =/= 'Disabled'],
    done(IsOther orelse Changed =/= [], maps:from_list([{values, Values} | Served]));
handle(account, #{scratch := Scratch}) ->
    {IsChanged, Refused} = backlot_accounts:keep(Scratch ++ "/accounts"),
    done(IsChanged, #{refused => Refused});
% A broker that does not run yet will read the files as well.
handle('rotate-secret', #{<<"params">> := #{<<"phase">> := Phase, <<"names">> := Names}}) ->
    Stored = [backlot_secrets:store(Name) || Phase =/= <<"add">>, rabbit:is_running(),
              Name <- Names, rabbit_auth_backend_internal:exists(Name)],
    done(lists:member(true, Stored));
handle(object, #{<<"params">> := Params}) ->
    serving(),
    {IsChanged, Output} = backlot_objects:act(Params),
    done(IsChanged, Output);
handle('link-apply', Request) ->
    backlot_federation:expect(Request),  % also for a broker that has paused
    serving(),
    done(backlot_link:take(Request));
handle('link-status', Request) -> serving(), done(false, backlot_link:status(Request));
handle(role, _) ->
    % An alarm shows in `health`. Consumers must stay connected, because they can end it.
    done(false, #{role => peer, writable => is_member() andalso rabbit:is_running()});
handle(health, _) ->
    case {is_member(), rabbit:is_running()} of
        {true, true} -> health();
        {true, false} -> waiting();
        {false, _} -> health(up, false, unknown, ['NotAMember'], "it has not joined, or has left")
    end.

health(Process, Ready, Cluster, Reasons, Message) ->
    done(false, #{process => Process, ready => Ready, cluster => Cluster, reasons => Reasons,
                  message => text(Message)}).

%% The broker loads, or waits for others, or paused itself.
waiting() ->
    % Early in a boot, the status files may not be found.
    All = try element(1, rabbit_node_monitor:read_cluster_status()) catch _ -> [node()] end,
    Alive = [Node || Node <- All, lists:member(Node, [node() | nodes()])],
    {Uptime, _} = statistics(wall_clock),
    case length(Alive) * 2 > length(All) orelse Uptime < 15000 of
        true -> health(starting, false, unknown, ['Starting'], "loads, or waits for other members");
        false -> health(starting, false, noQuorum, ['NoQuorum'], ["only reached: ", names(Alive)])
    end.

%% The first problem is the verdict.
health() ->
    % One whose files could not be written is stopped for good, and the broker goes on without it.
    % One that is just being made runs a moment later.
    Dead = fun(Names) -> [It || It <- Names, not rabbit_vhost_sup_sup:is_vhost_alive(It)] end,
    Stopped = case Dead(rabbit_vhost:list_names()) of
        [] -> [];
        Names -> timer:sleep(1500), Dead(Names)
    end,
    Missing = rabbit_mnesia:cluster_nodes(all) -- rabbit_mnesia:cluster_nodes(running),
    Voting = ets:select_count(ra_state, [{{'_', S}, [], [true]} || S <- [candidate, pre_vote]]),
    Alarms = lists:usort([Kind || {{resource_limit, Kind, _}, _} <- rabbit_alarm:get_alarms()]),
    Problems =
        [{'VirtualHostStopped', partlyLost, lists:join(", ", Stopped)} || Stopped =/= []] ++
        [{'MembersMissing', degraded, names(Missing)} || Missing =/= []] ++
        [{'QueuesWithoutLeader', partlyLost, integer_to_list(Voting)} || Voting > 0] ++
        [{'WritesBlocked', degraded, ["resource alarm: ", names(Alarms)]} || Alarms =/= []],
    {Reasons, Verdicts, Texts} = lists:unzip3(Problems),
    IsDrained = rabbit_maintenance:is_being_drained_local_read(node()),
    {Process, IsReady} = case Stopped of [] -> {up, not IsDrained}; _ -> {hung, false} end,
    health(Process, IsReady, hd(Verdicts ++ [ok]), Reasons, lists:join("; ", Texts)).
names(Atoms) -> lists:join(", ", [atom_to_list(Atom) || Atom <- Atoms]).

queues() -> mnesia:dirty_match_object(rabbit_durable_queue, amqqueue:pattern_match_all()).
%% Those with a replica on the node. An exclusive one goes with its client.
queues(Node) ->
    [Q || Q <- queues(), lists:member(Node, replicas(Q)), amqqueue:get_exclusive_owner(Q) =:= none].
name(Q) -> text(rabbit_misc:rs(amqqueue:get_name(Q))).
is_quorum(Q) -> amqqueue:get_type(Q) =:= rabbit_quorum_queue.
replicas(Q) ->
    case rabbit_amqqueue:get_quorum_nodes(Q) of
        [] -> [amqqueue:qnode(Q)];  % a classic queue
        Nodes -> Nodes
    end.

%% Queues that would lose their majority with a node. Those with fewer replicas do in any case.
critical(Node) ->
    Queues = [Q || Q <- queues(Node), is_quorum(Q), length(replicas(Q)) >= ?REPLICAS],
    [Q || running([Node]) =/= [], Q <- rabbit_quorum_queue:filter_quorum_critical(Queues)].

%% The number of replicas that the queue was declared with, or the default.
wanted_replicas(Q) ->
    Keys = [<<"x-quorum-initial-group-size">>, <<"x-initial-cluster-size">>],
    hd([Size || {Key, _, Size} <- amqqueue:get_arguments(Q), lists:member(Key, Keys),
                is_integer(Size), Size > 0] ++ [?REPLICAS]).

%% Gives a queue the replicas that it lacks on the nodes that stay.
spread(Q, Stay) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Q),
    Kept = [Node || Node <- replicas(Q), lists:member(Node, Stay)],
    % Not the same nodes for every queue.
    Free = lists:sort([{erlang:phash2({Name, Node}), Node} || Node <- Stay -- Kept]),
    Lacks = max(0, min(wanted_replicas(Q), length(Stay)) - length(Kept)),
    [case is_quorum(Q) of
         true -> rabbit_quorum_queue:add_member(VHost, Name, Node, 5000);
         false -> rabbit_stream_queue:add_replica(VHost, Name, Node)
     end || {_, Node} <- lists:sublist(Free, Lacks)].

%% Takes a node's replicas away. Refused while a queue is there alone, unless it is lost anyway.
strip(Node, Stay, IsLost) ->
    % A stream's new replica lacks messages for a while, so streams stay where they are.
    [spread(Q, Stay) || Q <- queues(Node), is_quorum(Q)],
    Queues = queues(Node),
    Alone = [Q || Q <- Queues, replicas(Q) -- Stay =:= replicas(Q)],
    Blockers = [blocker(Q, "no other member has it", "empty and delete it") || Q <- Alone],
    IsLost orelse Alone =:= [] orelse throw({22, #{blockers => lists:sublist(Blockers, 10)}}),
    [is_copied(amqqueue:get_pid(Q)) orelse later([name(Q), " is still being copied"])
     || Node =:= node(), Q <- Queues, not is_quorum(Q), node(amqqueue:get_pid(Q)) =:= Node],
    [remove(Q, Node) || Q <- Queues -- Alone].
%% Whether another replica of a stream has what its writer had a moment ago.
is_copied(Writer) ->
    {Written, _} = maps:get(node(), osiris_writer:query_replication_state(Writer)),
    timer:sleep(200),
    Others = maps:remove(node(), osiris_writer:query_replication_state(Writer)),
    lists:any(fun({Offset, _}) -> Offset >= Written end, maps:values(Others)).
remove(Q, Node) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Q),
    Reply = case amqqueue:get_type_state(Q) of
        #{name := Stream} -> element(2, rabbit_stream_coordinator:delete_replica(Stream, Node));
        _ -> rabbit_quorum_queue:delete_member(VHost, Name, Node)
    end,
    Reply =:= ok orelse later([name(Q), " does not give up its replica yet"]).

%% On a member that stays: ends the membership of a node whose broker does not run.
drop(Node, IsLost) ->
    serving(),
    running([Node]) =:= [] orelse later("its broker still runs"),
    knows(Node) andalso begin
        strip(Node, rabbit_mnesia:cluster_nodes(running), IsLost),
        ok = rabbit_mnesia:forget_cluster_node(Node, false),
        not knows(Node)
    end.
