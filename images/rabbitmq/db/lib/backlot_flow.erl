%% Whether the messages of a link move. At each call a *beat* is put into an outbox; federation
%% takes it to a queue of the peer, where it soon expires.
%%
%% Invariant: `Replicating` needs a beat of the peer, a running link for every selected exchange,
%% and a consumer at every outbox; and that nothing was dropped.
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
        [{'Stalled', "messages for the peer were dropped, as too many waited or they expired: to "
                     "accept the loss, purge the queue " ?NAME ".lost"} || holds(?LOST)] ++
        [{'Stalled', "a member lacks memory or room on its volume: the peer's messages wait"}
         || rabbit_alarm:get_alarms() =/= []] ++
        [{'Connecting', "nothing comes from the peer"} || not (Serves andalso holds(?LINK))] ++
        [Problem || X = #exchange{name = ?EXCHANGE(Name), internal = false}
                        <- rabbit_exchange:list(?HOST),
                    re:run(Name, Pattern) =/= nomatch, Problem <- inbound(X, Links)] ++
        lists:flatmap(fun outbound/1, Outboxes) ++
        [{'Stalled', ["the peer does not keep up with exchange ", Name, ": is a queue full there?"]}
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
        [backlot:name(Q), " is no quorum queue: make that the default of /, and delete it"]),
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

%% A member knows only those that run on it.
links() ->
    Answers = erpc:multicall(rabbit_nodes:all_running(), rabbit_federation_status, status, [],
                             3000),
    [Link || {ok, Some} <- Answers,
             Link = #{vhost := ?HOST, upstream := ?LINK} <- lists:map(fun maps:from_list/1, Some)].

inbound(X = #exchange{name = ?EXCHANGE(Name)}, Links) ->
    Its = [Link || Link = #{exchange := Of} <- Links, Of =:= Name],
    case {rabbit_federation_upstream:for(X, ?LINK), [It || It = #{status := running} <- Its]} of
        {[], _} ->
            [{'Stalled', io_lib:format("policy ~s keeps exchange ~s out of the link: add to it "
                                       "federation-upstream=" ?NAME,
                                       [rabbit_policy:name(X), Name])}];
        {_, []} ->
            backlot_bindings:weed(X#exchange.name),
            % Nobody takes a link over when two members stop at once.
            Its =:= [] andalso (catch rabbit_federation_exchange_link_sup_sup:start_child(X)),
            [{'Connecting', ["exchange ", Name, " is not connected to the peer"
                             | [io_lib:format(": ~0P", [Why, 40]) || #{error := Why} <- Its]]}];
        _ -> []
    end.

outbound({Exchange, Q, #{num_consumers := Consumers, config := Config}}) ->
    #{max_length := Most, dead_lettering_enabled := IsTraced} = Config,
    Wanted = {rabbit_policy:get(<<"max-length">>, Q),
              rabbit_policy:get(<<"dead-letter-exchange">>, Q) =/= undefined},
    case {rabbit_policy:name(Q), rabbit_policy:get(<<"expires">>, Q)} of
        {<<?NAME, _/binary>>, undefined} when {Most, IsTraced} =:= Wanted ->
            [{'Connecting', ["the peer does not fetch exchange ", Exchange]} || Consumers =:= 0];
        {Name, undefined} when Name =:= none; binary_part(Name, 0, byte_size(?LINK)) =:= ?LINK ->
            rabbit_quorum_queue:policy_changed(Q),  % one without a leader has missed it
            [{'Connecting', [backlot:name(Q), " has no bound yet"]}];
        _ -> [{'Stalled', ["another policy rules ", backlot:name(Q), ", or lets it expire: "
                           "leave it out of that one's pattern"]}]
    end.

%% Exchanges whose outbox has long been neither empty nor shorter than at the call before.
stuck(Lengths) ->
    Now = erlang:monotonic_time(second),
    Before = application:get_env(backlot_federation, lengths, #{}),
    After = [case Before of
                 #{Name := {Had, Since}} when N >= Had -> {Name, {N, Since}};
                 _ -> {Name, {N, Now}}
             end || {Name, N} <- Lengths, N > 0],
    ok = application:set_env(backlot_federation, lengths, maps:from_list(After)),
    [Name || {Name, {_, Since}} <- After, Now - Since > ?STUCK_SECONDS].
