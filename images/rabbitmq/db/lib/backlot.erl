%% The verbs that need the broker. They run inside its VM (db/lib/ask), where reading RabbitMQ's
%% state takes only a few milliseconds.
%%
%% Invariant: the broker starts only on a volume with the file `member`, which `found` and `join`
%% write last. Without it the VM waits, so a restart never creates a second cluster.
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

%% Writes the result file and returns the exit code.
verb(Verb, RequestFile, ResultFile, Scratch) ->
    {ok, Text} = file:read_file(RequestFile),
    Request = rabbit_json:decode(Text),
    {Exit, Result} = try
        lists:member(Verb, [found, join, leave, forget, rebalance]) andalso alone(),
        handle(Verb, Request#{scratch => Scratch})
    catch
        throw:{Code, Answer} when is_integer(Code) -> {Code, Answer};
        error:{erpc, _} -> fail(11, 'NotNow', "another member is not responding");
        _:Reason -> fail(31, 'EngineError', io_lib:format("~0P", [Reason, 40]))
    end,
    ok = file:write_file(ResultFile ++ ".new", rabbit_json:encode(Result)),
    ok = file:rename(ResultFile ++ ".new", ResultFile),
    Exit.

%% Takes a lock, because work continues in the VM after the calling verb is killed.
alone() ->
    try register(backlot_change, self())
    catch error:badarg -> throw(fail(12, 'Busy', "RabbitMQ is still applying an earlier change"))
    end.

done(Changed) -> done(Changed, null).
done(Changed, Output) -> {0, #{changed => Changed, output => Output}}.
fail(Exit, Code, Message) -> {Exit, #{error => #{code => Code, message => text(Message)}}}.
later(Message) -> throw(fail(11, 'NotNow', Message)).
blocker(Q, Reason, Hint) -> #{object => name(Q), reason => text(Reason), hint => text(Hint)}.
text(Text) -> unicode:characters_to_binary(Text).

is_member() -> filelib:is_regular(?DIR "member").
become_member() ->
    ok = file:write_file(?DIR "member.new", "", [sync]),
    ok = file:rename(?DIR "member.new", ?DIR "member").

%% Starts the broker on an empty database: alone, or in the cluster of the given node.
start_blank(Nodes) ->
    _ = file:del_dir_r(?DIR "mnesia"),
    _ = application:load(rabbit),  % loading it later would restore the defaults
    ok = application:set_env(rabbit, cluster_nodes, {Nodes, disc}, [{persistent, true}]),
    ok = rabbit:boot().

%% Loading can outlast the call that started it, so a failure is also reported to the next call.
load() ->
    case persistent_term:get(backlot_failure, none) of
        none -> ok;
        {Kind, Why} -> persistent_term:erase(backlot_failure), erlang:raise(Kind, Why, [])
    end,
    filelib:is_regular(?RESTORED) orelse
        throw(fail(30, 'RestoreFailed', "the backup is missing from the volume. Restore it again")),
    try backlot_restore:load(?RESTORED)
    catch Class:Reason ->
        persistent_term:put(backlot_failure, {Class, Reason}),
        erlang:raise(Class, Reason, [])
    end.

%% If streams exist, as after a restore, the stream coordinator adds new members only every 30 s. A
%% client that used a stream on this member before then would start a second coordinator.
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

%% With two coordinator members, the remaining one would lack the quorum to remove the other.
resign([Peer]) ->
    Name = rabbit_stream_coordinator,
    case whereis(Name) =:= undefined orelse ra:remove_member({Name, Peer}, {Name, node()}) of
        true -> ok;
        {ok, _, _} -> ok;
        {error, not_member} -> ok;
        _ -> later("waiting for the stream coordinator to remove this member")
    end;
resign(_) -> ok.

%% Ids, nodes and states of all members.
members(#{<<"members">> := Members}) ->
    [{Id, binary_to_atom(<<"rabbit@", Name/binary>>), State}
     || #{<<"id">> := Id, <<"name">> := Name, <<"state">> := State} <- Members].
%% The nodes of the other joined members.
peers(Request) -> [Node || {_, Node, <<"joined">>} <- members(Request), Node =/= node()].
running(Nodes) -> [Node || Node <- Nodes, lists:member(Node, rabbit_mnesia:cluster_nodes(running))].
%% A broker in a minority pauses itself, so a running broker's view is authoritative.
serving() -> rabbit:is_running() orelse later("RabbitMQ is starting, or is paused in a minority").
%% Called by other members: whether the node is in the cluster.
knows(Node) ->
    case rabbit:is_running() of
        true -> lists:member(Node, rabbit_mnesia:cluster_nodes(all));
        false -> unknown
    end.
%% Runs in a separate VM for `prepare`. Exits with 23 if the first running peer lacks the node.
inquire([Node | Others]) ->
    Ask = fun(_, IsKnown) when is_boolean(IsKnown) -> IsKnown;
             (Other, _) -> rpc:call(Other, ?MODULE, knows, [Node], 3000)
          end,
    halt(case lists:foldl(Ask, unknown, Others) of false -> 23; _ -> 0 end).

%% Returns a running peer, and whether this member is in its cluster.
ask(Request) ->
    Peers = peers(Request),
    Answers = lists:zip(Peers, erpc:multicall(Peers, ?MODULE, knows, [node()], 4000)),
    case [{Peer, IsKnown} || {Peer, {ok, IsKnown}} <- Answers, is_boolean(IsKnown)] of
        [] -> later("no other member is running");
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
        become_member()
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
            % An earlier attempt was interrupted. It served no clients, but may hold queue replicas.
            IsKnown andalso erpc:call(Peer, ?MODULE, drop, [node(), false]),
            backlot_federation:expect(Request),
            start_blank([Peer])
        end,
        % Read from the peer: a broker that is not listed there is alone.
        true = erpc:call(Peer, ?MODULE, knows, [node()]),
        coordinate(Peer, 50),
        become_member()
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
% Called for members whose volume is lost.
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
        _ -> {10, #{progress => #{fraction => 0.5, note => <<"adding queue replicas">>}}}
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
    Blockers = [blocker(Q, ["it would lose its quorum without ", Id],
                        "wait until all its replicas are online")
                || Allowed =:= [], {Id, Queues} <- Needs, Q <- Queues],
    {0, #{output => #{allowed => Allowed}, blockers => lists:sublist(Blockers, 10)}};
handle('pre-stop', Request) ->
    IsDrained = rabbit:is_running() andalso maps:get(<<"reason">>, Request) =/= <<"stopAll">>,
    IsDrained andalso begin  % until the next start
        rabbit_maintenance:suspend_all_client_listeners(),
        timer:sleep(1000),  % let short-lived connections finish
        rabbit_maintenance:drain()
    end,
    done(IsDrained);
% The settings also apply to a broker that starts later in this VM.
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
        {false, _} -> health(up, false, unknown, ['NotAMember'], "the node is not in the cluster")
    end.

health(Process, Ready, Cluster, Reasons, Message) ->
    done(false, #{process => Process, ready => Ready, cluster => Cluster, reasons => Reasons,
                  message => text(Message)}).

%% The broker is loading, waiting for other members, or paused.
waiting() ->
    % Early in a boot, the status files may not be found.
    All = try element(1, rabbit_node_monitor:read_cluster_status()) catch _ -> [node()] end,
    Alive = [Node || Node <- All, lists:member(Node, [node() | nodes()])],
    {Uptime, _} = statistics(wall_clock),
    case length(Alive) * 2 > length(All) orelse Uptime < 15000 of
        true -> health(starting, false, unknown, ['Starting'], "loading data or waiting for peers");
        false -> health(starting, false, noQuorum, ['NoQuorum'],
                        ["no quorum; reachable nodes: ", names(Alive)])
    end.

%% The first problem determines the cluster state.
health() ->
    % A virtual host that cannot write its files stops permanently while the broker keeps running.
    % Check twice, because a new virtual host takes a moment to start.
    Dead = fun(Names) -> [It || It <- Names, not rabbit_vhost_sup_sup:is_vhost_alive(It)] end,
    Stopped = case Dead(rabbit_vhost:list_names()) of
        [] -> [];
        Names -> timer:sleep(1500), Dead(Names)
    end,
    Missing = rabbit_mnesia:cluster_nodes(all) -- rabbit_mnesia:cluster_nodes(running),
    Voting = ets:select_count(ra_state, [{{'_', S}, [], [true]} || S <- [candidate, pre_vote]]),
    Alarms = lists:usort([Kind || {{resource_limit, Kind, _}, _} <- rabbit_alarm:get_alarms()]),
    Problems =
        [{'VirtualHostStopped', partlyLost, ["stopped virtual hosts: ", lists:join(", ", Stopped)]}
         || Stopped =/= []] ++
        [{'MembersMissing', degraded, ["nodes are down: ", names(Missing)]} || Missing =/= []] ++
        [{'QueuesWithoutLeader', partlyLost, ["queues without a leader: ", integer_to_list(Voting)]}
         || Voting > 0] ++
        [{'WritesBlocked', degraded, ["resource alarm: ", names(Alarms)]} || Alarms =/= []],
    {Reasons, Verdicts, Texts} = lists:unzip3(Problems),
    IsDrained = rabbit_maintenance:is_being_drained_local_read(node()),
    {Process, IsReady} = case Stopped of [] -> {up, not IsDrained}; _ -> {hung, false} end,
    health(Process, IsReady, hd(Verdicts ++ [ok]), Reasons, lists:join("; ", Texts)).
names(Atoms) -> lists:join(", ", [atom_to_list(Atom) || Atom <- Atoms]).

queues() -> mnesia:dirty_match_object(rabbit_durable_queue, amqqueue:pattern_match_all()).
%% Queues with a replica on the node, except exclusive queues, which end with their connection.
queues(Node) ->
    [Q || Q <- queues(), lists:member(Node, replicas(Q)), amqqueue:get_exclusive_owner(Q) =:= none].
name(Q) -> text(rabbit_misc:rs(amqqueue:get_name(Q))).
is_quorum(Q) -> amqqueue:get_type(Q) =:= rabbit_quorum_queue.
replicas(Q) ->
    case rabbit_amqqueue:get_quorum_nodes(Q) of
        [] -> [amqqueue:qnode(Q)];  % a classic queue
        Nodes -> Nodes
    end.

%% Queues that would lose quorum without the node. Ignores those with too few replicas to avoid it.
critical(Node) ->
    Queues = [Q || Q <- queues(Node), is_quorum(Q), length(replicas(Q)) >= ?REPLICAS],
    [Q || running([Node]) =/= [], Q <- rabbit_quorum_queue:filter_quorum_critical(Queues)].

%% The number of replicas that the queue was declared with, or the default.
wanted_replicas(Q) ->
    Keys = [<<"x-quorum-initial-group-size">>, <<"x-initial-cluster-size">>],
    hd([Size || {Key, _, Size} <- amqqueue:get_arguments(Q), lists:member(Key, Keys),
                is_integer(Size), Size > 0] ++ [?REPLICAS]).

%% Adds a queue's missing replicas on the remaining nodes.
spread(Q, Stay) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Q),
    Kept = [Node || Node <- replicas(Q), lists:member(Node, Stay)],
    % Hash the name to distribute queues across the nodes.
    Free = lists:sort([{erlang:phash2({Name, Node}), Node} || Node <- Stay -- Kept]),
    Lacks = max(0, min(wanted_replicas(Q), length(Stay)) - length(Kept)),
    [case is_quorum(Q) of
         true -> rabbit_quorum_queue:add_member(VHost, Name, Node, 5000);
         false -> rabbit_stream_queue:add_replica(VHost, Name, Node)
     end || {_, Node} <- lists:sublist(Free, Lacks)].

%% Removes a node's replicas. Refuses if one is a queue's only replica, unless the node is lost.
strip(Node, Stay, IsLost) ->
    % A stream's new replica lacks messages for a while, so streams stay where they are.
    [spread(Q, Stay) || Q <- queues(Node), is_quorum(Q)],
    Queues = queues(Node),
    Alone = [Q || Q <- Queues, replicas(Q) -- Stay =:= replicas(Q)],
    Blockers = [blocker(Q, "it has no replica on another member", "drain and delete the queue")
                || Q <- Alone],
    IsLost orelse Alone =:= [] orelse throw({22, #{blockers => lists:sublist(Blockers, 10)}}),
    [is_copied(amqqueue:get_pid(Q)) orelse later([name(Q), " is still replicating"])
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
    Reply =:= ok orelse later([name(Q), ": cannot remove its replica yet"]).

%% Runs on a remaining member. Removes a stopped node from the cluster.
drop(Node, IsLost) ->
    serving(),
    running([Node]) =:= [] orelse later("the node to be removed is still running"),
    knows(Node) andalso begin
        strip(Node, rabbit_mnesia:cluster_nodes(running), IsLost),
        ok = rabbit_mnesia:forget_cluster_node(Node, false),
        not knows(Node)
    end.
