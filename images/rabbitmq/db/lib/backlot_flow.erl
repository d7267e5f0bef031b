%% Reports a link's replication state. Each call publishes a heartbeat to an outbox. Federation
%% delivers it to a queue on the peer, where it soon expires.
%%
%% Invariant: `Replicating` requires a heartbeat from the peer, a running federation link for every
%% selected exchange, a consumer on every outbox, and no dropped messages.
-module(backlot_flow).
-export([read/2, holds/1]).
-include("backlot_link.hrl").
-define(STUCK_SECONDS, 60).

read(Pattern, Serves) ->
    All = [{Exchange, Q, overview(Q)} || {Exchange, _, Q} <- backlot_link:outboxes()],
    Outboxes = [It || It <- All, not sweep(It)],
    [rabbit_basic:publish(?EXCHANGE(<<>>), (amqqueue:get_name(Q))#resource.name, [], <<>>)
     || {?LINK, Q, _} <- Outboxes],
    Lengths = [{Exchange, N} || {Exchange, _, #{num_messages := N}} <- All, Exchange =/= ?LINK],
    Links = links(),
    Problems =
        [{'Stalled', "messages for the linked Database were lost to queue overflow or expiry. "
                     "To accept the loss, purge the queue " ?NAME ".lost"} || holds(?LOST)] ++
        [{'Stalled', "a memory or disk alarm is blocking messages from the linked Database"}
         || rabbit_alarm:get_alarms() =/= []] ++
        [{'Connecting', "no heartbeat from the linked Database"}
         || not (Serves andalso holds(?LINK))] ++
        [Problem || X = #exchange{name = ?EXCHANGE(Name), internal = false}
                        <- rabbit_exchange:list(?HOST),
                    re:run(Name, Pattern) =/= nomatch, Problem <- inbound(X, Links)] ++
        lists:flatmap(fun outbound/1, Outboxes) ++
        [{'Stalled', ["the linked Database is lagging on exchange ", Name,
                      ". Check it for full queues"]}
         || Name <- stuck(Lengths)],
    Lag = lists:sum([N || {_, N} <- Lengths]),
    case Problems of
        [] -> #{flow => 'Replicating', lag => Lag};
        [{Flow, _} | _] ->
            Texts = lists:join("; ", [Why || {_, Why} <- lists:sublist(Problems, 2)]),
            #{flow => Flow, lag => Lag, message => iolist_to_binary(Texts)}
    end.

overview(Q) ->
    amqqueue:get_type(Q) =:= rabbit_quorum_queue orelse backlot:later(
        [backlot:name(Q), " is not a quorum queue. Set the default queue type of / to quorum, "
                          "then delete the queue"]),
    case ra:leader_query(amqqueue:get_pid(Q), fun rabbit_fifo:overview/1, 3000) of
        {ok, {_, Overview}, _} -> Overview;
        _ -> backlot:later([backlot:name(Q), " has no leader"])
    end.
holds(Name) ->
    {ok, Q} = rabbit_amqqueue:lookup(?QUEUE(Name)),
    maps:get(num_messages, overview(Q)) > 0.

%% Deletes the outbox of an exchange that is gone at both ends.
sweep({Exchange, Q, #{num_messages := 0, num_consumers := 0}}) ->
    rabbit_exchange:lookup(?EXCHANGE(Exchange)) =:= {error, not_found} andalso
        element(1, rabbit_amqqueue:delete(Q, false, false, ?INTERNAL_USER)) =:= ok;
sweep(_) -> false.

%% Each member reports only its local federation links.
links() ->
    Answers = erpc:multicall(rabbit_nodes:all_running(), rabbit_federation_status, status, [],
                             3000),
    [Link || {ok, Some} <- Answers,
             Link = #{vhost := ?HOST, upstream := ?LINK} <- lists:map(fun maps:from_list/1, Some)].

inbound(X = #exchange{name = ?EXCHANGE(Name)}, Links) ->
    Its = [Link || Link = #{exchange := Of} <- Links, Of =:= Name],
    case {rabbit_federation_upstream:for(X, ?LINK), [It || It = #{status := running} <- Its]} of
        {[], _} ->
            [{'Stalled', io_lib:format("policy ~s excludes exchange ~s from the link. Add to it "
                                       "federation-upstream=" ?NAME,
                                       [rabbit_policy:name(X), Name])}];
        {_, []} ->
            backlot_bindings:remove_invalid(X#exchange.name),
            % No member takes over a federation link when two members stop at once.
            Its =:= [] andalso (catch rabbit_federation_exchange_link_sup_sup:start_child(X)),
            [{'Connecting', ["exchange ", Name, " is not connected to the linked Database"
                             | [io_lib:format(": ~0P", [Why, 40]) || #{error := Why} <- Its]]}];
        _ -> []
    end.

outbound({Exchange, Q, #{num_consumers := Consumers, config := Config}}) ->
    #{max_length := Most, dead_lettering_enabled := IsTraced} = Config,
    Wanted = {rabbit_policy:get(<<"max-length">>, Q),
              rabbit_policy:get(<<"dead-letter-exchange">>, Q) =/= undefined},
    case {rabbit_policy:name(Q), rabbit_policy:get(<<"expires">>, Q)} of
        {<<?NAME, _/binary>>, undefined} when {Most, IsTraced} =:= Wanted ->
            [{'Connecting', ["the linked Database is not consuming exchange ", Exchange]}
             || Consumers =:= 0];
        {Name, undefined} when Name =:= none; binary_part(Name, 0, byte_size(?LINK)) =:= ?LINK ->
            rabbit_quorum_queue:policy_changed(Q),  % a leaderless queue misses policy changes
            [{'Connecting', [backlot:name(Q), " has no length limit yet"]}];
        _ -> [{'Stalled', ["another policy overrides or expires ", backlot:name(Q), ". "
                           "Exclude the queue from that policy's pattern"]}]
    end.

%% Exchanges whose outbox is not empty and has not shrunk for ?STUCK_SECONDS.
stuck(Lengths) ->
    Now = erlang:monotonic_time(second),
    Before = application:get_env(backlot_federation, lengths, #{}),
    After = [case Before of
                 #{Name := {Had, Since}} when N >= Had -> {Name, {N, Since}};
                 _ -> {Name, {N, Now}}
             end || {Name, N} <- Lengths, N > 0],
    ok = application:set_env(backlot_federation, lengths, maps:from_list(After)),
    [Name || {Name, {_, Since}} <- After, Now - Since > ?STUCK_SECONDS].
